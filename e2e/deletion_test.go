//go:build e2e

package e2e

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

// deleteOffset deletes a group's offset for partition 0 of a topic.
func deleteOffset(t *testing.T, adm *kadm.Client, group, topic string) error {
	t.Helper()
	deleted, err := adm.DeleteOffsets(waitContext(t), group, kadm.TopicsSet{topic: {0: {}}})
	return errors.Join(err, deleted.Error())
}

// waitListedTopics waits until the group has offsets for exactly these topics, which must be sorted. Unlike with
// verifyOffset, a stored offset of -1 counts, because lag tools show it.
func waitListedTopics(t *testing.T, adm *kadm.Client, group string, want ...string) {
	t.Helper()
	wait.NoError(t, func() error {
		all, err := adm.FetchOffsets(waitContext(t), group)
		if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
			return err
		}
		if got := slices.Sorted(maps.Keys(all)); !slices.Equal(got, want) {
			return fmt.Errorf("group %s has offsets for %q, want %q", group, got, want)
		}
		return nil
	})
}

// forNewestAndOldestKafka runs test against both versions in parallel.
func forNewestAndOldestKafka(t *testing.T, test func(*testing.T, *lab.Kafka)) {
	t.Helper()
	runPhase(t, "kafka", map[string]*lab.Kafka{
		lab.Newest: sharedKafka(t, lab.Newest),
		lab.Oldest: sharedKafka(t, lab.Oldest),
	}, test)
}

// Groups and offsets that are deleted upstream while the sidecar is stopped stay deleted, so a consumer starts from
// the beginning. The other offsets are kept.
func TestUpstreamDeletionSurvivesSidecarRestart(t *testing.T) {
	t.Parallel()
	forNewestAndOldestKafka(t, func(t *testing.T, k *lab.Kafka) {
		const wholeGroup, oneOffset, lastOffset = "stopped-group", "stopped-offset", "stopped-last-offset"
		s := startSidecar(t, k, append([]string{"--cluster", "stopped"}, fastMirrorFlags...)...)
		topic, kept := createTopic(t, k, "stopped-deleted", 1), createTopic(t, k, "stopped-kept", 1)
		produce(t, k.Addrs(), topic, 0, batchSize)
		local, upstream := newAdmin(t, s.Addr()), newAdmin(t, k.Addrs())
		seedOffset(t, local, topic, batchSize, wholeGroup, oneOffset, lastOffset)
		seedOffset(t, local, kept, 7, wholeGroup, oneOffset)
		local.Close()
		terminateCleanly(t, s)

		_, err := upstream.DeleteGroup(waitContext(t), wholeGroup)
		check(t, err)
		check(t, deleteOffset(t, upstream, oneOffset, topic))
		check(t, deleteOffset(t, upstream, lastOffset, topic))
		check(t, s.Up())
		for group, keptOffset := range map[string]int64{wholeGroup: -1, oneOffset: 7, lastOffset: -1} {
			t.Run(group, func(t *testing.T) {
				local := newAdmin(t, s.Addr())
				check(t, verifyOffset(t, local, group, topic, -1))
				g := &testGroup{client: allClients()["franz-go"], addr: s.Addr(), topic: topic, group: group,
					adm: upstream, produced: batchSize}
				t.Cleanup(g.killMembers)
				g.join(t)
				g.waitConsumed(t)
				check(t, verifyOffset(t, local, group, kept, keptOffset))
				check(t, verifyOffset(t, upstream, group, kept, keptOffset))
			})
		}
	})
}

// An offset that is deleted through the sidecar is removed upstream, not overwritten with -1.
func TestDeletedOffsetsAreRemovedUpstream(t *testing.T) {
	t.Parallel()
	forNewestAndOldestKafka(t, func(t *testing.T, k *lab.Kafka) {
		const group = "removed"
		s := startSidecar(t, k, fastMirrorFlags...)
		first, second := createTopic(t, k, "removed-1", 1), createTopic(t, k, "removed-2", 1)
		local, upstream := newAdmin(t, s.Addr()), newAdmin(t, k.Addrs())
		seedOffset(t, upstream, first, 7, group) // imported, and so in the placeholder's first subscription
		seedOffset(t, local, second, 7, group)
		waitListedTopics(t, upstream, group, first, second)
		waitClaimed(t, upstream, group, clusterName(t), s)

		check(t, deleteOffset(t, local, group, first))
		waitListedTopics(t, upstream, group, second)
		check(t, verifyOffset(t, upstream, group, second, 7))
		waitClaimed(t, upstream, group, clusterName(t), s)

		_, err := local.DeleteGroup(waitContext(t), group)
		check(t, err)
		waitListedTopics(t, upstream, group)
	})
}

// Without the Delete ACL the sidecar overwrites a deleted offset with -1, and keeps mirroring the group.
func TestDeletedOffsetIsOverwrittenWithoutDeleteACL(t *testing.T) {
	t.Parallel()
	const name = "read-acl-only"
	k := sharedKafka(t, lab.Newest)
	upstream := newAdmin(t, k.Addrs())
	createTopic(t, k, name, 1)
	created, err := upstream.CreateACLs(waitContext(t), kadm.NewACLs().Groups(name).
		ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpRead).Allow("User:ANONYMOUS").AllowHosts())
	check(t, err)
	check(t, created[0].Err)
	wait.NoError(t, func() error {
		if err := deleteOffset(t, upstream, name, name); !errors.Is(err, kerr.GroupAuthorizationFailed) {
			return fmt.Errorf("the ACL is not in effect yet: %w", err)
		}
		return nil
	})
	s := startSidecar(t, k, fastMirrorFlags...)
	local := newAdmin(t, s.Addr())
	seedOffset(t, local, name, 7, name)
	waitOffset(t, upstream, name, name, 7)
	check(t, deleteOffset(t, local, name, name))
	waitOffset(t, upstream, name, name, -1)
	seedOffset(t, local, name, 8, name)
	waitOffset(t, upstream, name, name, 8)
}

// The placeholder member's subscription follows the members', so the upstream cluster refuses to delete the offsets
// of a topic that is in use. The later topics are empty, so that no commit tells the sidecar about them.
func TestUpstreamProtectsOffsetsOfSubscribedTopics(t *testing.T) {
	t.Parallel()
	forNewestAndOldestKafka(t, func(t *testing.T, k *lab.Kafka) {
		s := startSidecar(t, k, fastMirrorFlags...)
		upstream := newAdmin(t, k.Addrs())
		modes := map[string]string{"classic": "eager", "consumer": kip848}
		runPhase(t, "protocol", modes, func(t *testing.T, mode string) {
			g := newTrackedGroup(t, k, allClients()["franz-go"].withMode(mode), s.Addr(), "subscribed-"+mode)
			g.a = g.join(t)
			g.produceAndConsume(t, false)
			waitClaimed(t, upstream, g.group, clusterName(t), s)
			later := createTopic(t, k, g.topic+"-later", 1)
			g.b = g.client.consume(t, s.Addr(), later, g.group)
			g.members = append(g.members, g.b)
			g.b.waitOwns(t, later, 1)
			for _, topic := range []string{later, g.topic} {
				wait.NoError(t, func() error {
					if err := deleteOffset(t, upstream, g.group, topic); !errors.Is(err, kerr.GroupSubscribedToTopic) {
						return errors.Join(err, fmt.Errorf("no GROUP_SUBSCRIBED_TO_TOPIC for %s", topic))
					}
					return nil
				})
			}
			waitClaimed(t, upstream, g.group, clusterName(t), s)
		})
	})
}
