package main

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kgo"
)

// The tests in this file are about the cases in which --release could miss some of a release's records.

// startStable has the release app-v1 commit 10 in the first two pods.
func startStable(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) canaryStory {
	s := canaryStory{consumerGroup: newConsumerGroup(t, cluster, protocol), pod: cluster.Pods[0]}
	s.fill(50)
	s.joinAll(cluster.Pods[:2], kgo.ClientID("app-v1"))
	s.commitAll(10)
	return s
}

// runCanary has a member in the third pod join, all members commit, and that member leave.
func (s canaryStory) runCanary(clientID string, offset int64) {
	s.joinAll(s.cluster.Pods[2:], kgo.ClientID(clientID))
	s.commitAll(offset)
	s.leave(s.cluster.Pods[2])
	s.awaitBalance()
}

// start starts a 'groups' command for the group.
func (s canaryStory) start(args string) *sidecartest.Invocation {
	return s.pod.Command(append(strings.Fields("groups "+args), s.name)...)
}

// expectEnd checks a command's exit code, and that it has printed each of the texts on stderr.
func (s canaryStory) expectEnd(command *sidecartest.Invocation, wantCode int, texts ...string) {
	s.t.Helper()
	code := command.Wait(s.t)
	stdout, stderr := command.Stdout.String(), command.Stderr.String()
	if code != wantCode {
		s.t.Errorf("the exit code is %d, want %d:\n%s%s", code, wantCode, stdout, stderr)
	}
	for _, text := range texts {
		if !strings.Contains(stderr, text) {
			s.t.Errorf("stderr lacks %q:\n%s", text, stderr)
		}
	}
}

// expectRange is expectEnd for a command that prints a file with so many records.
func (s canaryStory) expectRange(command *sidecartest.Invocation, records int64, wantCode int, texts ...string) {
	s.t.Helper()
	s.expectEnd(command, wantCode, texts...)
	file, err := rangefile.Parse("stdout", []byte(command.Stdout.String()))
	if err != nil || file.Ranges.Count() != records {
		s.t.Errorf("the file has %d records (%v), want %d", file.Ranges.Count(), err, records)
	}
}

// The canary's sidecar stops with it, and may be the active one.
func TestRepairWaitsForAStoppingRelease(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) {
		s := startStable(t, cluster, protocol)
		canary := cluster.Pods[2]
		s.joinAll(cluster.Pods[2:], kgo.ClientID("app-v2"))
		s.commitAll(20)

		save := s.start("range --release app-v2")
		time.Sleep(20 * time.Second)
		s.commitAll(30)
		s.leave(canary)
		canary.Stop()
		s.expectRange(save, 40, exit.OK, "waiting up to 2m0s")

		// Once it has left, nothing waits.
		began := time.Now()
		s.expectRange(s.start("range --release app-v2"), 40, exit.OK)
		if took := time.Since(began); took > time.Second {
			t.Errorf("the range has taken %v", took)
		}
	})
}

func TestUndoWaitsForAStoppingRelease(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) {
		s := startStable(t, cluster, protocol)
		s.leaveAll()
		s.joinAll(cluster.Pods[2:], kgo.ClientID("app-v2"))
		s.commitAll(20)

		undo := s.start("undo --release app-v2 --live --execute")
		time.Sleep(20 * time.Second)
		s.expectOffsets(allAt(20))
		s.commitAll(30)
		s.leaveAll()
		s.expectEnd(undo, exit.OK, "waiting up to 2m0s")
		s.expectOffsets(allAt(10))
	})
}

func TestRunningReleaseIsRewoundOnlyInAPausedGroup(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) {
		s := startStable(t, cluster, protocol)
		s.leaveAll()
		s.joinAll(cluster.Pods[2:], kgo.ClientID("app-v2"))
		s.commitAll(20)

		const undo = "undo --release app-v2 --live --execute --wait 10s"
		s.expectRange(s.start("range --release app-v2 --wait 10s"), 60, exit.Partial, "still running")
		s.expectEnd(s.start("undo --release app-v2 --live"), exit.OK, "still running")
		s.expectEnd(s.start(undo), exit.Failed, "still running", "offset-sidecar groups pause")

		// It could get any partition next.
		s.expectEnd(s.start("pause --execute --topic "+s.selection(0)), exit.OK)
		s.expectEnd(s.start(undo), exit.Failed, "still running")
		s.expectOffsets(allAt(20))

		s.expectEnd(s.start(undo+" --topic "+s.selection(0)), exit.OK)
		s.expectEnd(s.start("pause --execute"), exit.OK)
		s.expectEnd(s.start(undo), exit.OK, "roll it back before you resume")
		s.expectOffsets(allAt(10))
	})
}

func TestReleaseThatMayHaveRunBeforeTheSidecarsRecordsIsNotPassedOffAsExact(t *testing.T) {
	t.Parallel()
	runOnCluster(t, "lost disks", func(t *testing.T, cluster *sidecartest.Cluster) {
		const doubt = "have recorded this group's releases only since"
		s := startStable(t, cluster, classicProtocol)
		s.runCanary("app-v2", 20)
		whole := s.start("range --release app-v2")
		s.expectRange(whole, 20, exit.OK)
		if strings.Contains(whole.Stderr.String(), doubt) {
			t.Errorf("the sidecars have seen the group from its start:\n%s", whole.Stderr.String())
		}

		s.leaveAll()
		s.awaitOffsetsInKafka(allAt(20))
		losePods(cluster)
		s.pod = cluster.Pods[0]
		s.joinAll(cluster.Pods[:2], kgo.ClientID("app-v1"))
		s.runCanary("app-v2", 30)
		s.expectRange(s.start("range --release app-v2"), 20, exit.Partial, doubt, "undo --to")

		s.leaveAll()
		undo := s.start("undo --release app-v2 --execute")
		s.expectEnd(undo, exit.Partial, doubt)
		if rewound := regexp.MustCompile(` 30 +20\s`).FindAllString(undo.Stdout.String(), -1); len(rewound) != 2 {
			t.Errorf("want two partitions rewound to 20:\n%s", undo.Stdout.String())
		}
	})
}

func TestSeveralReleasesAreRepairedTogether(t *testing.T) {
	t.Parallel()
	runOnCluster(t, "promotion", func(t *testing.T, cluster *sidecartest.Cluster) {
		s := startStable(t, cluster, classicProtocol)
		s.leaveAll()
		for i, release := range []string{"app-v2", "app,v3", "app-v4"} {
			s.joinAll(cluster.Pods[:1], kgo.ClientID(release))
			s.commitAll(int64(20 + 10*i))
			s.leaveAll()
		}

		s.expectRange(s.start("range --release app-v2 --release app-v4"), 120, exit.OK)
		s.expectRange(s.start("range --release app,v3 --release app,v3"), 60, exit.OK)
		s.expectEnd(s.start("range --release app-v9 --release app-v2"), exit.Failed, `no release "app-v9"`)
		s.expectEnd(s.start("undo --release app-v2 --release app-v4 --execute"), exit.OK)
		s.expectOffsets(allAt(10))
	})
}

func TestRepairNamesTheReleasesThatRanAtTheSameTime(t *testing.T) {
	t.Parallel()
	runOnCluster(t, "one version under two names", func(t *testing.T, cluster *sidecartest.Cluster) {
		s := startStable(t, cluster, classicProtocol)
		s.leaveAll()
		time.Sleep(time.Second)
		s.join(cluster.Pods[0], kgo.ClientID("indexer-1.5.0-a"))
		s.joinAll(cluster.Pods[1:2], kgo.ClientID("indexer-1.5.0-b"))
		s.commitAll(20)
		s.leaveAll()

		for _, name := range []string{"range", "undo"} {
			one := s.start(name + " --release indexer-1.5.0-a")
			s.expectEnd(one, exit.OK, "at the same time", "--release indexer-1.5.0-b")
			both := s.start(name + " --release indexer-1.5.0-a --release indexer-1.5.0-b")
			s.expectEnd(both, exit.OK)
			if strings.Contains(one.Stderr.String(), "app-v1") || strings.Contains(both.Stderr.String(), "at the same time") {
				t.Errorf("%s names too many releases:\n%s%s", name, one.Stderr.String(), both.Stderr.String())
			}
		}
	})
}

func TestRepeatedFlagThatSelectsRecordsIsRefused(t *testing.T) {
	t.Parallel()
	for _, args := range []string{
		"groups undo g --to 1h --to 2h",
		"groups seek --to 5 g --topic t --to=latest",
		"groups range g --written --from 3h --to 2h --from 1h",
		"groups history g --since 1h --since 2h",
		"groups history g --until 1h --until 2h",
		"groups peek g --topic t:0 --offset 1 --offset 2",
		"backfill --by-key --group a --group b -- true",
	} {
		program.ExpectError(t, nil, exit.Usage, "takes one value, but has both", strings.Fields(args)...)
	}

	// The end of a pause selects no records. This command fails only because it has no address.
	if _, _, stderr := call(t, nil, "groups", "pause", "g", "--until", "1h", "--until", "2h"); !strings.Contains(stderr, `using "2h"`) {
		t.Errorf("want only a warning:\n%s", stderr)
	}
}
