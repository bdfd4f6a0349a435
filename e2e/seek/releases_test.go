//go:build e2e

package seek

import (
	"encoding/json"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kgo"
)

// releasesOf returns a group's releases, the newest first.
func releasesOf(t *testing.T, addr, id string) []lag.Release {
	t.Helper()
	out, err := rig.TryCLI(t, "groups", "history", id, "--source", "sidecars", "--output", "json", "--bootstrap", addr)
	rig.Check(t, err)
	var history lag.CommitHistory
	rig.Check(t, json.Unmarshal([]byte(out), &history))
	return history.Releases
}

// paste runs a command that was printed, and that must succeed.
func paste(t *testing.T, line string) string {
	t.Helper()
	binary, err := lab.Binary()
	rig.Check(t, err)
	out, err := lab.Run(nil, "sh", "-c", binary+strings.TrimPrefix(line, "offset-sidecar")+" 2>&1")
	t.Logf("$ %s\n%s", line, out)
	rig.Check(t, err)
	return out
}

// The releases are told apart by their libraries' client ids.
func TestCanaryOfAnotherLibraryIsRepaired(t *testing.T) {
	t.Parallel()
	for _, pair := range [][2]string{
		{"java-eager-auto", "librdkafka-eager-auto"},
		{"librdkafka-cooperative-auto", "java-cooperative-batch"},
		{"java-kip848-batch", "librdkafka-kip848-auto"},
	} {
		t.Run(pair[1], func(t *testing.T) {
			t.Parallel()
			k := rig.SharedLiveKafka(t)
			s := rig.StartSidecar(t, k)
			g := rig.NewLiveGroup(t, k, s.Addr(), "canary-"+pair[1])
			stable := g.Start(t, rig.AllWorkers()[pair[0]])[0]
			canary := g.Start(t, rig.AllWorkers()[pair[1]])[0]
			g.WaitCommitted(t)
			canary.Kill()
			g.WaitFlowing(t, 0, 1, 2, 3)
			g.WaitCommitted(t)

			rig.CheckContains(t, paste(t, "offset-sidecar groups history --events --bootstrap "+s.Addr()+" "+g.Name), "still running")
			releases := releasesOf(t, s.Addr(), g.Name)
			bad, first := releases[0], releases[1]
			paste(t, first.Undo)
			history{T: t, name: g.Name}.expect(s.Addr(), "range --wait 0s --release "+first.Name, "exit status 3", "still running")
			paste(t, bad.Range)

			began := time.Now()
			paste(t, bad.Undo+" --execute")
			var processed, processedAlone int64
			for p := range rig.Partitions {
				all := slices.DeleteFunc(g.Reads(p, time.Time{}), func(r rig.Read) bool { return r.At.After(began) })
				reads := slices.DeleteFunc(slices.Clone(all), func(r rig.Read) bool { return r.Worker != 1 })
				for _, r := range reads {
					processed++
					if !slices.ContainsFunc(all, func(other rig.Read) bool { return other.Worker != 1 && other.Offset == r.Offset }) {
						processedAlone++
					}
				}

				if len(reads) > 0 {
					g.WaitRead(t, p, began, reads[0].Offset, g.End(p))
					g.CheckUnread(t, p, began, 0, reads[0].Offset)
				} else {
					g.CheckUnread(t, p, began, 0, 20)
				}
			}
			if bad.Records < processedAlone || bad.Records > processed || processedAlone == 0 {
				t.Errorf("the canary has processed %d records, %d of them alone, but its release has %d", processed, processedAlone, bad.Records)
			}
			g.Finish(t, stable)
		})
	}
}

// As after 'kubectl delete', the canary keeps working for a while.
func TestRepairWaitsForAStoppingCanary(t *testing.T) {
	t.Parallel()
	k := rig.SharedLiveKafka(t)
	s := rig.StartSidecar(t, k)
	g := rig.NewLiveGroup(t, k, s.Addr(), "stopping-canary")
	stable := g.Start(t, rig.AllWorkers()["java-eager-auto"])[0]
	canary := g.Start(t, rig.AllWorkers()["librdkafka-eager-auto"])[0]
	g.Refused(t, "still running", "undo", "--release", "rdkafka", "--live", "--wait", "1s")

	binary, err := lab.Binary()
	rig.Check(t, err)
	save := rig.StartBackground(t, "range", exec.Command(binary, "groups", "range", g.Name, "--release", "rdkafka", "--bootstrap", s.Addr()))
	_, err = save.WaitLine(0, func(line string) bool { return strings.Contains(line, "waiting up to") })
	rig.Check(t, err)

	early := releasesOf(t, s.Addr(), g.Name)[0].Records
	wait.For(t, "more commits of the canary", func() bool { return releasesOf(t, s.Addr(), g.Name)[0].Records > early })
	rig.Check(t, canary.Signal(syscall.SIGTERM))

	out := rig.CheckSucceeds(t, save)
	final := releasesOf(t, s.Addr(), g.Name)[0].Records
	rig.CheckContains(t, out, "The file has "+phrase.Quantity(int(final), "record"), "at the same time")
	g.Finish(t, stable)
}

// The sidecar loses its disk between two runs of app-v2, and app-v1 returns first.
func TestReleaseThatReturnsToNewSidecarsIsNotPassedOffAsExact(t *testing.T) {
	t.Parallel()
	k := rig.SharedLiveKafka(t)
	h := history{t, k, rig.NewAdmin(t, k.Addrs()), rig.CreateTopic(t, k, "release-returns", 1)}

	end := 0
	run := func(s *lab.Sidecar, releases ...string) {
		for _, release := range releases {
			rig.Produce(t, k.Addrs(), h.name, end, end+10)
			end += 10
			member := rig.NewClient(t, s.Addr(), kgo.ClientID(release), kgo.ConsumerGroup(h.name), kgo.ConsumeTopics(h.name))
			ctx := rig.Context(t)
			for read := 0; read < 10 && ctx.Err() == nil; {
				read += member.PollFetches(ctx).NumRecords()
			}
			rig.Check(t, member.CommitUncommittedOffsets(ctx))
			member.Close()
		}
	}
	s := rig.StartSidecar(t, k)
	run(s, "app-v1", "app-v2", "app-v3")
	if out := h.expect(s.Addr(), "range --release app-v2 --release app-v3", "The file has 20 records"); strings.Contains(out, "exit status") {
		t.Errorf("the sidecar has seen both releases from their start: %s", out)
	}
	rig.TerminateCleanly(t, s)

	s = rig.StartSidecar(t, k)
	run(s, "app-v1", "app-v2")
	h.expect(s.Addr(), "range --release app-v2", "exit status 3", "The file has 10 records", "releases only since")
	h.expect(s.Addr(), "undo --release app-v2 --execute", "exit status 3", "releases only since")
	rig.WaitOffset(t, h.admin, h.name, h.name, 40)
}

func TestReleaseThatRanUnderTheLastVersionIsNotExact(t *testing.T) {
	t.Parallel()
	k := rig.SharedLiveKafka(t)
	s := rig.StartSidecar(t, k)
	g := rig.NewLiveGroup(t, k, s.Addr(), "release-across-versions")
	g.Start(t, rig.AllWorkers()["java-eager-auto"])
	g.Start(t, rig.AllWorkers()["librdkafka-eager-auto"])

	old := rig.BuildVersion(t, "0.9.0")
	for _, command := range []func(*exec.Cmd){func(cmd *exec.Cmd) { cmd.Path = old }, nil} {
		rig.TerminateCleanly(t, s)
		s.Command = command
		rig.Check(t, s.Up())
		g.WaitCommitted(t)
	}

	canary := releasesOf(t, s.Addr(), g.Name)[0]
	g.Refused(t, canary.Undo, "undo", "--release", "rdkafka", "--live")
	rig.CheckContains(t, paste(t, canary.Undo), "records to replay and 0 to skip")

	g.Start(t, rig.AllWorkers()["kafka-python-eager-auto"])
	if next := releasesOf(t, s.Addr(), g.Name)[0]; !next.Complete {
		t.Errorf("a release that has joined since is not complete: %+v", next)
	}
}

func TestReleaseWithTransactionsIsNotExact(t *testing.T) {
	t.Parallel()
	k := rig.SharedLiveKafka(t)
	s := rig.StartSidecar(t, k)
	h := history{t, k, rig.NewAdmin(t, s.Addr()), rig.CreateTopic(t, k, "release-in-transactions", 1)}

	run := func(release string) {
		rig.Produce(t, k.Addrs(), h.name, 0, 10)
		session, err := kgo.NewGroupTransactSession(kgo.SeedBrokers(s.Addr()), kgo.ClientID(release), kgo.TransactionalID(h.name),
			kgo.ConsumerGroup(h.name), kgo.ConsumeTopics(h.name))
		rig.Check(t, err)
		defer session.Close()

		ctx := rig.Context(t)
		rig.Check(t, session.Begin())
		for read := 0; read < 10 && ctx.Err() == nil; {
			read += session.PollFetches(ctx).NumRecords()
		}
		if isCommitted, err := session.End(ctx, kgo.TryCommit); !isCommitted {
			t.Fatalf("the transaction of %s was aborted: %v", release, err)
		}
	}
	run("app-v1")
	wait.For(t, "the sidecar has seen the commit", func() bool { return strings.Contains(h.try(s.Addr(), "history --source sidecars"), " 0 10 ") })
	time.Sleep(2 * lag.ClockSkew)
	run("app-v2")

	second := releasesOf(t, s.Addr(), h.name)[0]
	h.expect(s.Addr(), "range --release app-v2", "exit status", "transactions", second.Undo)
	h.expect(s.Addr(), "undo --release app-v2", "exit status 1", "transactions", second.Undo)
	rig.CheckContains(t, strings.Join(strings.Fields(paste(t, second.Undo)), " "), " 0 20 10 ")
	h.expect(s.Addr(), "undo --release app-v1", "exit status 1", "--to earliest")
}
