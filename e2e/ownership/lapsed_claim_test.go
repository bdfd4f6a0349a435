//go:build e2e

package ownership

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
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

// claimSession is the session timeout of the placeholder member.
const claimSession = 30 * time.Second

// pausedGroup is a group whose sidecar and only member, g.A, were paused until the claim expired upstream.
type pausedGroup struct {
	*rig.TrackedGroup
	kafka    *lab.Kafka
	sidecar  *lab.Sidecar // its cluster is named after the group
	identity string       // the member's id and generation before the pause
	mark     int          // the member's output position at the pause
}

// pauseUntilClaimExpires starts a sidecar and a consumer, lets the consumer read one batch, and pauses both.
func pauseUntilClaimExpires(t *testing.T, k *lab.Kafka, c rig.Client, name string) *pausedGroup {
	t.Helper()
	s := rig.StartSidecar(t, k, slices.Concat([]string{"--cluster", name}, rig.FastMirrorFlags, rig.LongSessionFlags)...)
	g := &pausedGroup{TrackedGroup: rig.NewTrackedGroup(t, k, c, k.Addrs(), name), kafka: k, sidecar: s}
	g.A = g.JoinAs(t, c, s.Addr())
	g.ProduceAndConsume(t, false)
	rig.WaitClaimed(t, g.Admin, name, name, s)
	g.identity = rig.MemberIdentity(t, g.A)
	g.Interrupt(t, g.A, syscall.SIGSTOP)
	rig.Check(t, s.Signal(syscall.SIGSTOP))
	g.mark = g.A.Mark()
	waitClaimExpired(t, g.Admin, name)
	return g
}

// waitClaimExpired waits until the group and the sidecar cluster of this name have no members upstream.
func waitClaimExpired(t *testing.T, adm *kadm.Client, name string) {
	t.Helper()
	wait.NoError(t, func() error {
		for _, group := range []string{name, "__offset_sidecar." + name} {
			if ids, err := rig.MemberClientIDs(t, adm, group); err != nil || len(ids) > 0 {
				return errors.Join(err, fmt.Errorf("group %s still has the members %q", group, ids))
			}
		}
		return nil
	})
}

// takeOver starts another consumer, g.B, and lets it read one batch.
func (g *pausedGroup) takeOver(t *testing.T, addr string) {
	t.Helper()
	g.B = g.JoinAs(t, g.Client, addr)
	g.ProduceAndConsume(t, false)
}

// resume continues the sidecar and the member. The first request that the sidecar finds is a commit that the member
// could have sent just before the pause. From then on, the upstream offsets must never decrease.
func (g *pausedGroup) resume(t *testing.T) {
	t.Helper()
	watchOffsets(t, g.Admin, g.GroupID)
	commit := rig.CommitRequest(g.GroupID, g.Topic, rig.BatchSize/rig.Partitions)
	commit.Version = 9 // the first that a KIP-848 member may use
	_, err := fmt.Sscanf(g.identity, "member %s %d", &commit.MemberID, &commit.Generation)
	rig.Check(t, err)
	commit.Topics[0].Partitions[0].Metadata = &g.identity // differs from the last commit, so it has to be mirrored
	r := rig.DialRaw(t, g.sidecar.Addr())
	rig.Check(t, r.Send(commit, wait.Timeout))
	rig.Check(t, g.sidecar.Signal(syscall.SIGCONT))
	rig.Check(t, g.A.Signal(syscall.SIGCONT))
	resp, err := r.Receive(commit, r.LastID)
	rig.Check(t, err)
	if g.B != nil && rig.CommitError(resp) == nil {
		t.Error("the sidecar accepted a commit from the paused member, although another consumer owns its partitions")
	}
}

// checkResumedAt checks that the member read nothing below offset once it had been assigned partitions again. Before
// that it may, as with plain Kafka, deliver what it fetches until its next heartbeat.
func (g *pausedGroup) checkResumedAt(t *testing.T, offset int64) {
	t.Helper()
	rejoined := false
	for _, line := range g.A.Lines()[g.mark:] {
		var p rig.Position
		rejoined = rejoined || strings.HasPrefix(line, "gains ")
		if n, _ := fmt.Sscanf(line, "got %d %d", &p.Partition, &p.Offset); n == 2 && rejoined && p.Offset < offset {
			t.Fatalf("after rejoining, the member read offset %d of partition %d, want %d or later",
				p.Offset, p.Partition, offset)
		}
	}
}

// waitLostPartitions waits until the member has noticed that it was removed from the group.
func (g *pausedGroup) waitLostPartitions(t *testing.T) {
	t.Helper()
	_, err := g.A.WaitLine(g.mark, func(line string) bool { return line == "assigned" })
	rig.Check(t, err)
}

// checkNextBatchIsReadOnce produces one batch and checks that exactly one member reads each of its records.
func (g *pausedGroup) checkNextBatchIsReadOnce(t *testing.T) {
	t.Helper()
	from := int64(g.Produced / rig.Partitions)
	rig.Produce(t, g.kafka.Addrs(), g.Topic, g.Produced, g.Produced+rig.BatchSize)
	g.Produced += rig.BatchSize
	g.WaitConsumedAtLeastOnce(t)
	read := slices.DeleteFunc(g.Received(), func(p rig.Position) bool { return p.Offset < from })
	if len(read) != rig.BatchSize {
		t.Errorf("%d new records were delivered %d times", rig.BatchSize, len(read))
	}
}

// watchOffsets fails the test if one of the group's committed offsets decreases before the test ends.
func watchOffsets(t *testing.T, adm *kadm.Client, group string) {
	t.Helper()
	last, err := adm.FetchOffsets(rig.Context(t), group)
	rig.Check(t, err)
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
		resp, err := rig.DialRaw(t, s.Addr()).RoundTrip(r.request, wait.Timeout)
		rig.Check(t, err)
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
	const takenOverAt = 2 * rig.BatchSize / rig.Partitions
	k := rig.SharedKafka(t, lab.Newest)
	franzGo := rig.AllClients()["franz-go"]
	otherLeaves := func(c rig.Client, name string) func(*testing.T) {
		return func(t *testing.T) {
			g := pauseUntilClaimExpires(t, k, c, name)
			g.Client = franzGo // a KIP-848 consumer would change the type of the upstream group
			g.takeOver(t, k.Addrs())
			g.B.Leave(t)
			g.resume(t)
			g.waitLostPartitions(t)
			g.A.WaitOwns(t, g.Topic, rig.Partitions)
			g.checkNextBatchIsReadOnce(t)
			g.checkResumedAt(t, takenOverAt)
			rig.WaitClaimed(t, g.Admin, g.GroupID, g.GroupID, g.sidecar)
		}
	}
	otherStays := func(c rig.Client, name string) func(*testing.T) {
		return func(t *testing.T) {
			g := pauseUntilClaimExpires(t, k, c, name)
			g.takeOver(t, k.Addrs())
			g.resume(t)
			g.waitLostPartitions(t)
			g.WaitStable(t, "classic", g.A, g.B) // according to the upstream coordinator
			g.checkNextBatchIsReadOnce(t)
			g.checkResumedAt(t, takenOverAt)
			rig.WaitOwner(t, g.sidecar, g.GroupID, "upstream", "members")
		}
	}
	cases := map[string]func(*testing.T){
		"other consumer leaves": otherLeaves(franzGo, "lapsed-leaves"),
		"other consumer leaves, long session": otherLeaves(franzGo.WithMode("cooperative", rig.LongClassicSessionEnv),
			"lapsed-leaves-long"),
		"other consumer leaves, KIP-848": otherLeaves(franzGo.WithMode(rig.KIP848), "lapsed-leaves-848"),
		"other consumer stays":           otherStays(franzGo, "lapsed-stays"),
		"other consumer stays, long session": otherStays(franzGo.WithMode("cooperative", rig.LongClassicSessionEnv),
			"lapsed-stays-long"),
		"cut off from the upstream cluster": func(t *testing.T) {
			const name = "lapsed-cut-off"
			addr, cut := rig.StartLink(t, k)
			s := rig.NewSidecar(t, addr, append([]string{"--cluster", name}, rig.FastMirrorFlags...)...)
			rig.Check(t, s.Up())
			g := &pausedGroup{TrackedGroup: rig.NewTrackedGroup(t, k, franzGo, k.Addrs(), name), kafka: k, sidecar: s}
			g.A = g.JoinAs(t, franzGo, s.Addr())
			g.ProduceAndConsume(t, false)
			rig.WaitClaimed(t, g.Admin, name, name, s)
			heal := cut()
			g.Interrupt(t, g.A, 0) // it keeps its partitions while it cannot read them
			g.mark = g.A.Mark()
			waitClaimExpired(t, g.Admin, name)
			g.takeOver(t, k.Addrs())
			g.B.Leave(t)
			heal()
			g.waitLostPartitions(t)
			g.A.WaitOwns(t, g.Topic, rig.Partitions)
			g.checkNextBatchIsReadOnce(t)
			if n := len(g.Received()); n != g.Produced {
				t.Errorf("%d records were delivered %d times", g.Produced, n)
			}
		},
		"no other consumer": func(t *testing.T) {
			g := pauseUntilClaimExpires(t, k, franzGo.WithMode("eager", rig.LongClassicSessionEnv), "lapsed-alone")
			g.resume(t)
			g.ProduceAndConsume(t, false)
			rig.WaitClaimed(t, g.Admin, g.GroupID, g.GroupID, g.sidecar)
			if now := rig.MemberIdentity(t, g.A); now != g.identity {
				t.Errorf("the member changed from %s to %s", g.identity, now)
			}
		},
		"only its own transaction": func(t *testing.T) {
			const records = 40
			g := rig.NewCopyGroup(t, k, franzGo.WithMode(rig.KIP848), "", "lapsed-transaction")
			// The long interval keeps the sidecar from reading the transaction's outcome before the pause.
			s := rig.StartSidecar(t, k, append([]string{"--cluster", g.GroupID, "--mirror-every", "1m"},
				rig.LongSessionFlags...)...)
			g.Addr = s.Addr()
			adm, start := rig.NewAdmin(t, k.Addrs()), kadm.Offsets{}
			for p := range int32(rig.Partitions) {
				start.AddOffset(g.From, p, 0, -1)
			}
			rig.Check(t, adm.CommitAllOffsets(rig.Context(t), g.GroupID, start))
			member := g.Join(t, "10")
			rig.WaitClaimed(t, adm, g.GroupID, g.GroupID, s)
			rig.Produce(t, k.Addrs(), g.From, 0, records)
			rig.WaitCopiedCleanly(t, member, records)
			before := rig.CheckOwner(t, s, g.GroupID, "here", "transactions")
			rig.Check(t, errors.Join(member.Signal(syscall.SIGSTOP), s.Signal(syscall.SIGSTOP)))
			waitClaimExpired(t, adm, g.GroupID)
			rig.Check(t, errors.Join(s.Signal(syscall.SIGCONT), member.Signal(syscall.SIGCONT)))
			rig.Produce(t, k.Addrs(), g.From, records, 2*records)
			rig.WaitCaughtUp(t, adm, g.GroupID, g.From)
			if after := rig.CheckOwner(t, s, g.GroupID, "here", "transactions"); after == before {
				t.Errorf("the member has not rejoined: the group is still in generation %d", after.Generation)
			}
			rig.CheckExactlyOnce(t, k.Addrs(), g.To, 2*records)
		},
		"other sidecar claims the group": func(t *testing.T) {
			g := pauseUntilClaimExpires(t, k, franzGo, "lapsed-namesake")
			other := rig.StartSidecar(t, k, append([]string{"--cluster", g.GroupID}, rig.FastMirrorFlags...)...)
			g.takeOver(t, other.Addr())
			g.resume(t)
			g.waitLostPartitions(t)
			expectClaimedBy(t, g.sidecar, other, g.GroupID, g.Topic)
			g.checkNextBatchIsReadOnce(t)
			rig.WaitClaimed(t, g.Admin, g.GroupID, g.GroupID, other)
		},
	}
	rig.RunPhase(t, "paused", cases, func(t *testing.T, run func(*testing.T)) { run(t) })
}

// A claim also lapses while the upstream cluster is down, but then no one else can use the group.
func TestGroupWorksWhileClaimLapsesInOutage(t *testing.T) {
	t.Parallel()
	rig.LongOnly(t, "the outage lasts longer than the claim's session")
	k := rig.OwnKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, rig.FastMirrorFlags...)
	g := rig.NewTrackedGroup(t, k, rig.AllClients()["franz-go"], s.Addr(), "lapsed-outage")
	g.A = g.Join(t)
	g.ProduceAndConsume(t, false)
	committers := rig.StartCommitters(t, g.Topic, s)
	rig.WaitClaimed(t, rig.NewAdmin(t, k.Addrs()), g.GroupID, rig.ClusterName(t), s)
	before := g.WaitStable(t, "classic", g.A)
	k.Brokers[0].Kill()
	for end := time.Now().Add(claimSession + 10*time.Second); time.Now().Before(end); {
		rig.CheckCommitters(t, committers...)
	}
	rig.RestoreBrokers(t, k)
	g.CheckNoRebalance(t, before, "classic", g.A)
	rig.WaitCaughtUp(t, rig.NewAdmin(t, k.Addrs()), g.GroupID, g.Topic)
}

// A second sidecar has the same --cluster name but has not joined the first. It serves the group only after the first
// has exited, and then resumes from the first one's offsets.
func TestUnjoinedSidecarDoesNotStealClaim(t *testing.T) {
	t.Parallel()
	const name = "unjoined"
	k := rig.SharedKafka(t, lab.Newest)
	flags := append([]string{"--cluster", name, "--commit-timeout", "1s"}, rig.FastMirrorFlags...)
	first := rig.StartSidecar(t, k, flags...)
	g := rig.NewTrackedGroup(t, k, rig.AllClients()["franz-go"], k.Addrs(), name)
	g.A = g.JoinAs(t, g.Client, first.Addr())
	g.ProduceAndConsume(t, false)
	rig.WaitClaimed(t, g.Admin, name, name, first)
	before := rig.MemberIdentity(t, g.A)

	second := rig.StartSidecar(t, k, flags...)
	g.B = g.JoinAs(t, g.Client, second.Addr())
	expectClaimedBy(t, second, first, g.GroupID, g.Topic)
	rig.WaitProblemExplained(t, second, name, "Other sidecars have claimed this group")
	g.ProduceAndConsume(t, false)
	rig.WaitClaimed(t, g.Admin, name, name, first)
	if after := rig.MemberIdentity(t, g.A); after != before {
		t.Errorf("the member behind the first sidecar changed from %s to %s", before, after)
	}

	g.A.Leave(t)
	rig.TerminateCleanly(t, first)
	g.B.WaitOwns(t, g.Topic, rig.Partitions)
	g.ProduceAndConsume(t, false)
	rig.WaitClaimed(t, g.Admin, name, name, second)
}

// Others advance a released group. Its sidecar then starts without ACLs, so with --require-import=false a member
// continues from the old offset. Once they are granted, the member's commits do not rewind the upstream offset.
func TestCommitsWithoutACLsDoNotRewindReleasedGroup(t *testing.T) {
	t.Parallel()
	const name, released, advanced = "released-denied", rig.BatchSize / 2, 2 * rig.BatchSize
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, append([]string{"--cluster", name, "--require-import=false"}, rig.FastMirrorFlags...)...)
	topic := rig.CreateTopic(t, k, name, 1)
	local, upstream := rig.NewAdmin(t, s.Addr()), rig.NewAdmin(t, k.Addrs())
	rig.SeedOffset(t, local, topic, released, name)
	local.Close()
	rig.TerminateCleanly(t, s)
	rig.Produce(t, k.Addrs(), topic, 0, rig.BatchSize) // no more, so that the member stays behind the upstream offset
	rig.SeedOffset(t, upstream, topic, advanced, name)

	grant := rig.DenyGroup(t, k, name, kadm.OpAll)
	rig.Check(t, s.Up())
	local = rig.NewAdmin(t, s.Addr())
	g := &rig.Group{Client: rig.AllClients()["franz-go"], Addr: s.Addr(), Topic: topic, GroupID: name}
	t.Cleanup(g.KillMembers)
	g.Join(t)
	wait.NoError(t, func() error { return rig.VerifyOffset(t, local, name, topic, rig.BatchSize) })
	g.KillMembers()

	grant()
	wait.NoError(t, func() error { return rig.VerifyOffset(t, local, name, topic, advanced) })
	rig.WaitClaimed(t, upstream, name, name, s)
	rig.Check(t, rig.VerifyOffset(t, upstream, name, topic, advanced))
}
