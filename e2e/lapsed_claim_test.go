//go:build e2e

package e2e

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

// claimSession is the session timeout of the placeholder member.
const claimSession = 30 * time.Second

// pausedGroup is a group whose sidecar and only member, g.a, were paused until the claim expired upstream.
type pausedGroup struct {
	*trackedGroup
	kafka    *lab.Kafka
	sidecar  *lab.Sidecar // its cluster is named after the group
	identity string       // the member's id and generation before the pause
	mark     int          // the member's output position at the pause
}

// pauseUntilClaimExpires starts a sidecar and a consumer, lets the consumer read one batch, and pauses both.
func pauseUntilClaimExpires(t *testing.T, k *lab.Kafka, c client, name string) *pausedGroup {
	t.Helper()
	s := startSidecar(t, k, slices.Concat([]string{"--cluster", name}, fastMirrorFlags, longSessionFlags)...)
	g := &pausedGroup{trackedGroup: newTrackedGroup(t, k, c, k.Addrs(), name), kafka: k, sidecar: s}
	g.a = g.joinAs(t, c, s.Addr())
	g.produceAndConsume(t, false)
	waitClaimed(t, g.adm, name, name, s)
	g.identity = memberIdentity(t, g.a)
	g.interrupt(t, g.a, syscall.SIGSTOP)
	check(t, s.Signal(syscall.SIGSTOP))
	g.mark = g.a.Mark()
	waitClaimExpired(t, g.adm, name)
	return g
}

// waitClaimExpired waits until the group and the sidecar cluster of this name have no members upstream.
func waitClaimExpired(t *testing.T, adm *kadm.Client, name string) {
	t.Helper()
	wait.NoError(t, func() error {
		for _, group := range []string{name, "__offset_sidecar." + name} {
			if ids, err := memberClientIDs(t, adm, group); err != nil || len(ids) > 0 {
				return errors.Join(err, fmt.Errorf("group %s still has the members %q", group, ids))
			}
		}
		return nil
	})
}

// takeOver starts another consumer, g.b, and lets it read one batch.
func (g *pausedGroup) takeOver(t *testing.T, addr string) {
	t.Helper()
	g.b = g.joinAs(t, g.client, addr)
	g.produceAndConsume(t, false)
}

// resume continues the sidecar and the member. The first request that the sidecar finds is a commit that the member
// could have sent just before the pause. From then on, the upstream offsets must never decrease.
func (g *pausedGroup) resume(t *testing.T) {
	t.Helper()
	watchOffsets(t, g.adm, g.group)
	commit := commitRequest(g.group, g.topic, batchSize/partitions)
	commit.Version = 9 // the first that a KIP-848 member may use
	_, err := fmt.Sscanf(g.identity, "member %s %d", &commit.MemberID, &commit.Generation)
	check(t, err)
	commit.Topics[0].Partitions[0].Metadata = &g.identity // differs from the last commit, so it has to be mirrored
	r := dialRaw(t, g.sidecar.Addr())
	check(t, r.send(commit, wait.Timeout))
	check(t, g.sidecar.Signal(syscall.SIGCONT))
	check(t, g.a.Signal(syscall.SIGCONT))
	resp, err := r.receive(commit, r.lastID)
	check(t, err)
	if g.b != nil && commitError(resp) == nil {
		t.Error("the sidecar accepted a commit from the paused member, although another consumer owns its partitions")
	}
}

// checkResumedAt checks that the member read nothing below offset once it had been assigned partitions again. Before
// that it may, as with plain Kafka, deliver what it fetches until its next heartbeat.
func (g *pausedGroup) checkResumedAt(t *testing.T, offset int64) {
	t.Helper()
	rejoined := false
	for _, line := range g.a.Lines()[g.mark:] {
		var p position
		rejoined = rejoined || strings.HasPrefix(line, "gains ")
		if n, _ := fmt.Sscanf(line, "got %d %d", &p.partition, &p.offset); n == 2 && rejoined && p.offset < offset {
			t.Fatalf("after rejoining, the member read offset %d of partition %d, want %d or later",
				p.offset, p.partition, offset)
		}
	}
}

// waitLostPartitions waits until the member has noticed that it was removed from the group.
func (g *pausedGroup) waitLostPartitions(t *testing.T) {
	t.Helper()
	_, err := g.a.WaitLine(g.mark, func(line string) bool { return line == "assigned" })
	check(t, err)
}

// checkNextBatchIsReadOnce produces one batch and checks that exactly one member reads each of its records.
func (g *pausedGroup) checkNextBatchIsReadOnce(t *testing.T) {
	t.Helper()
	from := int64(g.produced / partitions)
	produce(t, g.kafka.Addrs(), g.topic, g.produced, g.produced+batchSize)
	g.produced += batchSize
	g.waitConsumedAtLeastOnce(t)
	read := slices.DeleteFunc(g.received(), func(p position) bool { return p.offset < from })
	if len(read) != batchSize {
		t.Errorf("%d new records were delivered %d times", batchSize, len(read))
	}
}

// watchOffsets fails the test if one of the group's committed offsets decreases before the test ends.
func watchOffsets(t *testing.T, adm *kadm.Client, group string) {
	t.Helper()
	last, err := adm.FetchOffsets(waitContext(t), group)
	check(t, err)
	var watching sync.WaitGroup
	t.Cleanup(watching.Wait)
	watching.Go(func() {
		for tick := time.Tick(50 * time.Millisecond); t.Context().Err() == nil; <-tick {
			now, err := adm.FetchOffsets(t.Context(), group)
			if err != nil {
				continue
			}
			last.Each(func(before kadm.OffsetResponse) {
				if o, _ := now.Lookup(before.Topic, before.Partition); o.At < before.At {
					t.Errorf("the offset of partition %d went back from %d to %d", before.Partition, before.At, o.At)
				}
			})
			last = now
		}
	})
}

// expectClaimedBy checks that s refuses the group with retriable errors, and that its log names the holder.
func expectClaimedBy(t *testing.T, s, holder *lab.Sidecar, group, topic string) {
	t.Helper()
	for name, r := range rejections(topic, group) {
		resp, err := dialRaw(t, s.Addr()).roundTrip(r.request, wait.Timeout)
		check(t, err)
		if err := kerr.ErrorForCode(r.code(resp)); !kerr.IsRetriable(err) {
			t.Fatalf("a %s returned %v, want a retriable error", name, err)
		}
	}
	lines := slices.DeleteFunc(s.Lines(), func(line string) bool {
		return !strings.Contains(line, `"group":"`+group+`"`) || !strings.Contains(line, holder.AdminAddr())
	})
	if len(lines) != 1 {
		t.Errorf("log lines that name the group and its holder %s: %q, want one", holder.AdminAddr(), lines)
	}
}

// A sidecar and its consumer are paused, as on a sleeping laptop, until the claim has expired. The cases run in
// parallel because each waits for that. With a long session timeout, only the sidecar can end the membership.
func TestLapsedClaim(t *testing.T) {
	t.Parallel()
	const takenOverAt = 2 * batchSize / partitions
	k := sharedKafka(t, lab.Newest)
	franzGo := allClients()["franz-go"]
	otherLeaves := func(c client, name string) func(*testing.T) {
		return func(t *testing.T) {
			g := pauseUntilClaimExpires(t, k, c, name)
			g.client = franzGo // a KIP-848 consumer would change the type of the upstream group
			g.takeOver(t, k.Addrs())
			g.b.leave(t)
			g.resume(t)
			g.waitLostPartitions(t)
			g.a.waitOwns(t, g.topic, partitions)
			g.checkNextBatchIsReadOnce(t)
			g.checkResumedAt(t, takenOverAt)
			waitClaimed(t, g.adm, g.group, g.group, g.sidecar)
		}
	}
	otherStays := func(c client, name string) func(*testing.T) {
		return func(t *testing.T) {
			g := pauseUntilClaimExpires(t, k, c, name)
			g.takeOver(t, k.Addrs())
			g.resume(t)
			g.waitLostPartitions(t)
			g.waitStable(t, "classic", g.a, g.b) // according to the upstream coordinator
			g.checkNextBatchIsReadOnce(t)
			g.checkResumedAt(t, takenOverAt)
			waitOwner(t, g.sidecar, g.group, "upstream", "members")
		}
	}
	cases := map[string]func(*testing.T){
		"other consumer leaves": otherLeaves(franzGo, "lapsed-leaves"),
		"other consumer leaves, long session": otherLeaves(franzGo.withMode("cooperative", longClassicSessionEnv),
			"lapsed-leaves-long"),
		"other consumer leaves, KIP-848": otherLeaves(franzGo.withMode(kip848), "lapsed-leaves-848"),
		"other consumer stays":           otherStays(franzGo, "lapsed-stays"),
		"other consumer stays, long session": otherStays(franzGo.withMode("cooperative", longClassicSessionEnv),
			"lapsed-stays-long"),
		"cut off from the upstream cluster": func(t *testing.T) {
			const name = "lapsed-cut-off"
			addr, cut := startLink(t, k)
			s := newSidecar(t, addr, append([]string{"--cluster", name}, fastMirrorFlags...)...)
			check(t, s.Up())
			g := &pausedGroup{trackedGroup: newTrackedGroup(t, k, franzGo, k.Addrs(), name), kafka: k, sidecar: s}
			g.a = g.joinAs(t, franzGo, s.Addr())
			g.produceAndConsume(t, false)
			waitClaimed(t, g.adm, name, name, s)
			heal := cut()
			g.interrupt(t, g.a, 0) // it keeps its partitions while it cannot read them
			g.mark = g.a.Mark()
			waitClaimExpired(t, g.adm, name)
			g.takeOver(t, k.Addrs())
			g.b.leave(t)
			heal()
			g.waitLostPartitions(t)
			g.a.waitOwns(t, g.topic, partitions)
			g.checkNextBatchIsReadOnce(t)
			if n := len(g.received()); n != g.produced {
				t.Errorf("%d records were delivered %d times", g.produced, n)
			}
		},
		"no other consumer": func(t *testing.T) {
			g := pauseUntilClaimExpires(t, k, franzGo.withMode("eager", longClassicSessionEnv), "lapsed-alone")
			g.resume(t)
			g.produceAndConsume(t, false)
			waitClaimed(t, g.adm, g.group, g.group, g.sidecar)
			if now := memberIdentity(t, g.a); now != g.identity {
				t.Errorf("the member changed from %s to %s", g.identity, now)
			}
		},
		"only its own transaction": func(t *testing.T) {
			const records = 40
			g := newCopyGroup(t, k, franzGo.withMode(kip848), "", "lapsed-transaction")
			// The long interval keeps the sidecar from reading the transaction's outcome before the pause.
			s := startSidecar(t, k, append([]string{"--cluster", g.group, "--mirror-every", "1m"}, longSessionFlags...)...)
			g.addr = s.Addr()
			adm, start := newAdmin(t, k.Addrs()), kadm.Offsets{}
			for p := range int32(partitions) {
				start.AddOffset(g.from, p, 0, -1)
			}
			check(t, adm.CommitAllOffsets(waitContext(t), g.group, start))
			member := g.join(t, "10")
			waitClaimed(t, adm, g.group, g.group, s)
			produce(t, k.Addrs(), g.from, 0, records)
			waitCopiedCleanly(t, member, records)
			before := checkOwner(t, s, g.group, "here", "transactions")
			check(t, errors.Join(member.Signal(syscall.SIGSTOP), s.Signal(syscall.SIGSTOP)))
			waitClaimExpired(t, adm, g.group)
			check(t, errors.Join(s.Signal(syscall.SIGCONT), member.Signal(syscall.SIGCONT)))
			produce(t, k.Addrs(), g.from, records, 2*records)
			waitCopiedCleanly(t, member, 2*records)
			if after := checkOwner(t, s, g.group, "here", "transactions"); after != before {
				t.Errorf("the group has rebalanced from generation %d to %d", before.Generation, after.Generation)
			}
			checkExactlyOnce(t, k.Addrs(), g.to, 2*records)
		},
		"other sidecar claims the group": func(t *testing.T) {
			g := pauseUntilClaimExpires(t, k, franzGo, "lapsed-namesake")
			other := startSidecar(t, k, append([]string{"--cluster", g.group}, fastMirrorFlags...)...)
			g.takeOver(t, other.Addr())
			g.resume(t)
			g.waitLostPartitions(t)
			expectClaimedBy(t, g.sidecar, other, g.group, g.topic)
			g.checkNextBatchIsReadOnce(t)
			waitClaimed(t, g.adm, g.group, g.group, other)
		},
	}
	runPhase(t, "paused", cases, func(t *testing.T, run func(*testing.T)) { run(t) })
}

// A claim also lapses while the upstream cluster is down, but then no one else can use the group.
func TestGroupWorksWhileClaimLapsesInOutage(t *testing.T) {
	t.Parallel()
	longOnly(t, "the outage lasts longer than the claim's session")
	k := ownKafka(t, lab.Newest)
	s := startSidecar(t, k, fastMirrorFlags...)
	g := newTrackedGroup(t, k, allClients()["franz-go"], s.Addr(), "lapsed-outage")
	g.a = g.join(t)
	g.produceAndConsume(t, false)
	committers := startCommitters(t, g.topic, s)
	waitClaimed(t, newAdmin(t, k.Addrs()), g.group, clusterName(t), s)
	before := g.waitStable(t, "classic", g.a)
	k.Brokers[0].Kill()
	for end := time.Now().Add(claimSession + 10*time.Second); time.Now().Before(end); {
		checkCommitters(t, committers...)
	}
	restoreBrokers(t, k)
	g.checkNoRebalance(t, before, "classic", g.a)
	waitCaughtUp(t, newAdmin(t, k.Addrs()), g.group, g.topic)
}

// A second sidecar has the same --cluster name but has not joined the first. It serves the group only after the first
// has exited, and then resumes from the first one's offsets.
func TestUnjoinedSidecarDoesNotStealClaim(t *testing.T) {
	t.Parallel()
	const name = "unjoined"
	k := sharedKafka(t, lab.Newest)
	flags := append([]string{"--cluster", name, "--commit-timeout", "1s"}, fastMirrorFlags...)
	first := startSidecar(t, k, flags...)
	g := newTrackedGroup(t, k, allClients()["franz-go"], k.Addrs(), name)
	g.a = g.joinAs(t, g.client, first.Addr())
	g.produceAndConsume(t, false)
	waitClaimed(t, g.adm, name, name, first)
	before := memberIdentity(t, g.a)

	second := startSidecar(t, k, flags...)
	g.b = g.joinAs(t, g.client, second.Addr())
	expectClaimedBy(t, second, first, g.group, g.topic)
	waitProblemExplained(t, second, name, "Other sidecars have claimed this group")
	g.produceAndConsume(t, false)
	waitClaimed(t, g.adm, name, name, first)
	if after := memberIdentity(t, g.a); after != before {
		t.Errorf("the member behind the first sidecar changed from %s to %s", before, after)
	}

	g.a.leave(t)
	terminateCleanly(t, first)
	g.b.waitOwns(t, g.topic, partitions)
	g.produceAndConsume(t, false)
	waitClaimed(t, g.adm, name, name, second)
}

// Others advance a released group. Its sidecar then starts without ACLs, so a member continues from the old offset.
// Once they are granted, the member's commits do not rewind the upstream offset.
func TestCommitsWithoutACLsDoNotRewindReleasedGroup(t *testing.T) {
	t.Parallel()
	const name, released, advanced = "released-denied", batchSize / 2, 2 * batchSize
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k, append([]string{"--cluster", name}, fastMirrorFlags...)...)
	topic := createTopic(t, k, name, 1)
	local, upstream := newAdmin(t, s.Addr()), newAdmin(t, k.Addrs())
	seedOffset(t, local, topic, released, name)
	local.Close()
	terminateCleanly(t, s)
	produce(t, k.Addrs(), topic, 0, batchSize) // no more, so that the member stays behind the upstream offset
	seedOffset(t, upstream, topic, advanced, name)

	grant := denyGroup(t, k, name, kadm.OpAll)
	check(t, s.Up())
	local = newAdmin(t, s.Addr())
	g := &testGroup{client: allClients()["franz-go"], addr: s.Addr(), topic: topic, group: name}
	t.Cleanup(g.killMembers)
	g.join(t)
	wait.NoError(t, func() error { return verifyOffset(t, local, name, topic, batchSize) })
	g.killMembers()

	grant()
	wait.NoError(t, func() error { return verifyOffset(t, local, name, topic, advanced) })
	waitClaimed(t, upstream, name, name, s)
	check(t, verifyOffset(t, upstream, name, topic, advanced))
}
