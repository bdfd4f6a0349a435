//go:build e2e

package ownership

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

// deleteOffset deletes a group's offset for partition 0 of a topic.
func deleteOffset(t *testing.T, adm *kadm.Client, group, topic string) error {
	t.Helper()
	deleted, err := adm.DeleteOffsets(rig.Context(t), group, kadm.TopicsSet{topic: {0: {}}})
	return errors.Join(err, deleted.Error())
}

// waitListedTopics waits until the group has offsets for exactly these topics, which must be sorted. Unlike with
// VerifyOffset, a stored offset of -1 counts, because lag tools show it.
func waitListedTopics(t *testing.T, adm *kadm.Client, group string, want ...string) {
	t.Helper()
	wait.NoError(t, func() error {
		all, err := adm.FetchOffsets(rig.Context(t), group)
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
	rig.RunPhase(t, "kafka", map[string]*lab.Kafka{
		lab.Newest: rig.SharedKafka(t, lab.Newest),
		lab.Oldest: rig.SharedKafka(t, lab.Oldest),
	}, test)
}

// Groups and offsets that are deleted upstream while the sidecar is stopped stay deleted, so a consumer starts from
// the beginning. The other offsets are kept.
func TestUpstreamDeletionSurvivesSidecarRestart(t *testing.T) {
	t.Parallel()
	forNewestAndOldestKafka(t, func(t *testing.T, k *lab.Kafka) {
		const wholeGroup, oneOffset, lastOffset = "stopped-group", "stopped-offset", "stopped-last-offset"
		s := rig.StartSidecar(t, k, append([]string{"--cluster", "stopped"}, rig.FastMirrorFlags...)...)
		topic, kept := rig.CreateTopic(t, k, "stopped-deleted", 1), rig.CreateTopic(t, k, "stopped-kept", 1)
		rig.Produce(t, k.Addrs(), topic, 0, rig.BatchSize)
		local, upstream := rig.NewAdmin(t, s.Addr()), rig.NewAdmin(t, k.Addrs())
		rig.SeedOffset(t, local, topic, rig.BatchSize, wholeGroup, oneOffset, lastOffset)
		rig.SeedOffset(t, local, kept, 7, wholeGroup, oneOffset)
		local.Close()
		rig.TerminateCleanly(t, s)

		_, err := upstream.DeleteGroup(rig.Context(t), wholeGroup)
		rig.Check(t, err)
		rig.Check(t, deleteOffset(t, upstream, oneOffset, topic))
		rig.Check(t, deleteOffset(t, upstream, lastOffset, topic))
		rig.Check(t, s.Up())
		for group, keptOffset := range map[string]int64{wholeGroup: -1, oneOffset: 7, lastOffset: -1} {
			t.Run(group, func(t *testing.T) {
				local := rig.NewAdmin(t, s.Addr())
				rig.Check(t, rig.VerifyOffset(t, local, group, topic, -1))
				g := &rig.Group{Client: rig.AllClients()["franz-go"], Addr: s.Addr(), Topic: topic, GroupID: group,
					Admin: upstream, Produced: rig.BatchSize}
				t.Cleanup(g.KillMembers)
				g.Join(t)
				g.WaitConsumed(t)
				rig.Check(t, rig.VerifyOffset(t, local, group, kept, keptOffset))
				rig.Check(t, rig.VerifyOffset(t, upstream, group, kept, keptOffset))
			})
		}
	})
}

// An offset that is deleted through the sidecar is removed upstream, not overwritten with -1.
func TestDeletedOffsetsAreRemovedUpstream(t *testing.T) {
	t.Parallel()
	forNewestAndOldestKafka(t, func(t *testing.T, k *lab.Kafka) {
		const group = "removed"
		s := rig.StartSidecar(t, k, "--direct-consumers", "reject") // which claims groups without members too
		first, second := rig.CreateTopic(t, k, "removed-1", 1), rig.CreateTopic(t, k, "removed-2", 1)
		local, upstream := rig.NewAdmin(t, s.Addr()), rig.NewAdmin(t, k.Addrs())
		rig.SeedOffset(t, upstream, first, 7, group) // imported, and so in the placeholder's first subscription
		rig.SeedOffset(t, local, second, 7, group)
		waitListedTopics(t, upstream, group, first, second)
		rig.WaitClaimed(t, upstream, group, rig.ClusterName(t), s)

		rig.Check(t, deleteOffset(t, local, group, first))
		waitListedTopics(t, upstream, group, second)
		rig.Check(t, rig.VerifyOffset(t, upstream, group, second, 7))
		rig.WaitClaimed(t, upstream, group, rig.ClusterName(t), s)

		_, err := local.DeleteGroup(rig.Context(t), group)
		rig.Check(t, err)
		waitListedTopics(t, upstream, group)
	})
}

// Without the Delete ACL the sidecar overwrites a deleted offset with -1, and keeps mirroring the group.
func TestDeletedOffsetIsOverwrittenWithoutDeleteACL(t *testing.T) {
	t.Parallel()
	const name = "read-acl-only"
	k := rig.SharedKafka(t, lab.Newest)
	upstream := rig.NewAdmin(t, k.Addrs())
	rig.CreateTopic(t, k, name, 1)
	created, err := upstream.CreateACLs(rig.Context(t), kadm.NewACLs().Groups(name).
		ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpRead).Allow("User:ANONYMOUS").AllowHosts())
	rig.Check(t, err)
	rig.Check(t, created[0].Err)
	wait.NoError(t, func() error {
		if err := deleteOffset(t, upstream, name, name); !errors.Is(err, kerr.GroupAuthorizationFailed) {
			return fmt.Errorf("the ACL is not in effect yet: %w", err)
		}
		return nil
	})
	s := rig.StartSidecar(t, k, rig.FastMirrorFlags...)
	local := rig.NewAdmin(t, s.Addr())
	rig.SeedOffset(t, local, name, 7, name)
	rig.WaitOffset(t, upstream, name, name, 7)
	rig.Check(t, deleteOffset(t, local, name, name))
	rig.WaitOffset(t, upstream, name, name, -1)
	rig.SeedOffset(t, local, name, 8, name)
	rig.WaitOffset(t, upstream, name, name, 8)
}

// The placeholder member's subscription follows the members', so the upstream cluster refuses to delete the offsets
// of a topic that is in use. The later topics are empty, so that no commit tells the sidecar about them.
func TestUpstreamProtectsOffsetsOfSubscribedTopics(t *testing.T) {
	t.Parallel()
	forNewestAndOldestKafka(t, func(t *testing.T, k *lab.Kafka) {
		s := rig.StartSidecar(t, k, rig.FastMirrorFlags...)
		upstream := rig.NewAdmin(t, k.Addrs())
		modes := map[string]string{"classic": "eager", "consumer": rig.KIP848}
		rig.RunPhase(t, "protocol", modes, func(t *testing.T, mode string) {
			g := rig.NewTrackedGroup(t, k, rig.AllClients()["franz-go"].WithMode(mode), s.Addr(), "subscribed-"+mode)
			g.A = g.Join(t)
			g.ProduceAndConsume(t, false)
			rig.WaitClaimed(t, upstream, g.GroupID, rig.ClusterName(t), s)
			later := rig.CreateTopic(t, k, g.Topic+"-later", 1)
			g.B = g.Client.Consume(t, s.Addr(), later, g.GroupID)
			g.Members = append(g.Members, g.B)
			g.B.WaitOwns(t, later, 1)
			for _, topic := range []string{later, g.Topic} {
				wait.NoError(t, func() error {
					if err := deleteOffset(t, upstream, g.GroupID, topic); !errors.Is(err, kerr.GroupSubscribedToTopic) {
						return errors.Join(err, fmt.Errorf("no GROUP_SUBSCRIBED_TO_TOPIC for %s", topic))
					}
					return nil
				})
			}
			rig.WaitClaimed(t, upstream, g.GroupID, rig.ClusterName(t), s)
		})
	})
}
