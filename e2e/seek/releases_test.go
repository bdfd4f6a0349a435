//go:build e2e

package seek

import (
	"encoding/json"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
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
			paste(t, first.Range)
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
