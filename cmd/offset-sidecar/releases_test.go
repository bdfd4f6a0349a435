package main

import (
	"encoding/json"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// rollOut replaces every pod and its consumer, one at a time.
func (a *application) rollOut(revision string) {
	a.t.Helper()
	a.cluster.AddFlags("--revision", revision)
	for _, old := range a.cluster.Except() {
		pod := a.cluster.AddPod()
		a.cluster.AwaitHealthy()
		a.startConsumer(pod)
		a.stopConsumer(old)
		old.Stop()
		old.Delete()
	}
	a.awaitBalance()
	a.awaitProgress()
}

func TestBadReleaseIsUndoneAfterItsRollback(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) {
		a := startApplication(t, cluster, protocol)
		good := a.acknowledged()
		time.Sleep(2 * lag.ClockSkew)
		began := time.Now()
		a.rollOut("bad")
		a.rollOut("good")
		cluster.FailOver()
		cluster.AwaitHealthy()
		pod := cluster.Pods[0]

		var history lag.CommitHistory
		if err := json.Unmarshal([]byte(pod.Output("groups", "history", a.name, "-o", "json")), &history); err != nil {
			t.Fatal(err)
		}
		var names []string
		for _, r := range history.Releases {
			names = append(names, r.Name)
		}
		if got := strings.Join(names, " "); got != "good bad pod-*" {
			t.Fatalf("the releases are %q", got)
		}
		bad := history.Releases[1]
		if bad.Joined.Before(began) || bad.Left.IsZero() || !history.Releases[0].Left.IsZero() {
			t.Fatalf("after a rollout at %v and its rollback, the releases are %+v", began, history.Releases)
		}

		for format, want := range map[string]string{"table": bad.Range, "json": bad.Undo, "csv": "release_left,revision bad"} {
			if out := pod.Output("groups", "history", a.name, "--events", "-o", format); !strings.Contains(out, want) {
				t.Errorf("the events lack %q:\n%s", want, out)
			}
		}

		if len(bad.Work) != groupPartitions {
			t.Fatalf("the release has run alone, but its work is %+v", bad.Work)
		}
		for partition, work := range bad.Work {
			start := work.Committed[0][0]
			if start < good[partition] {
				t.Errorf("partition %d is rewound to %d, although the first release had committed %d",
					partition, start, good[partition])
			}
			a.allowRewind(partition, start)
		}

		// The group had offsets before its first release, so the sidecars cannot rule out an earlier run of this one.
		undo := pod.Command(append(strings.Fields(bad.Undo)[1:], "--execute")...)
		if code := undo.Wait(t); code != exit.Partial || !strings.Contains(undo.Stdout.String(), "6 of 6 partitions followed") {
			t.Fatalf("the undo has exited with %d:\n%s%s", code, undo.Stdout.String(), undo.Stderr.String())
		}
		wait.NoError(t, a.checkRewound)
	})
}

func TestReleaseWhoseOffsetsComeFromKafkaHasNoUndo(t *testing.T) {
	t.Parallel()
	runOnCluster(t, "imported", func(t *testing.T, cluster *sidecartest.Cluster) {
		g := newConsumerGroup(t, cluster, classicProtocol)
		var offsets kadm.Offsets
		offsets.AddOffset(g.name, 0, 0, -1)
		if err := g.kafka.CommitAllOffsets(t.Context(), g.name, offsets); err != nil {
			t.Fatal(err)
		}
		g.joinAll(cluster.Pods[:1], kgo.ClientID("app-v2-1"))
		g.commitAll(111)

		if out := cluster.Pods[0].Output("groups", "history", g.name, "--events"); !strings.Contains(out, "no undo: it may have run") {
			t.Errorf("want a release without an undo, got:\n%s", out)
		}
	})
}

func TestHistoryEndsAtUntil(t *testing.T) {
	t.Parallel()
	runOnCluster(t, "commits and releases", func(t *testing.T, cluster *sidecartest.Cluster) {
		g := newConsumerGroup(t, cluster, classicProtocol)
		pod := cluster.Pods[0]
		g.joinAll(cluster.Pods[:1], kgo.ClientID("app-v1-7"))
		g.commitAll(111)
		time.Sleep(time.Minute)
		g.commitAll(222)
		g.join(cluster.Pods[1], kgo.ClientID("app-v2-8"))
		g.awaitBalance()

		commits := pod.Output("groups", "history", g.name, "--until", "30s", "-o", "csv")
		events := pod.Output("groups", "history", g.name, "--until", "30s", "--events")
		if !strings.Contains(commits, ",111\n") || strings.Contains(commits, ",222\n") ||
			!strings.Contains(events, "app-v1") || strings.Contains(events, "app-v2") {
			t.Errorf("want only the first commit and release, got:\n%s%s", commits, events)
		}
		if pod.Command("groups", "history", g.name, "--since", "1m", "--until", "2m").Wait(t) != exit.Usage {
			t.Error("a period that ends before it starts is accepted")
		}
	})
}

// canaryStory is a group of one release, beside which a canary has run in the third pod.
type canaryStory struct {
	*consumerGroup
	pod    *sidecartest.Pod
	canary []int32 // its partitions
}

// fill writes so many records to each partition.
func (g *consumerGroup) fill(count int32) {
	producer := g.cluster.KafkaClient(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	var records []*kgo.Record
	for i := range count * groupPartitions {
		records = append(records, &kgo.Record{Topic: g.name, Partition: i % groupPartitions})
	}
	if err := producer.ProduceSync(g.t.Context(), records...).FirstErr(); err != nil {
		g.t.Fatal(err)
	}
}

// playCanary has the first release commit 10, the canary 10 to 20 in its partitions, and the first release then 30.
func playCanary(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) canaryStory {
	g := newConsumerGroup(t, cluster, protocol)
	g.fill(50)
	g.joinAll(cluster.Pods[:2], kgo.ClientID("-app v1"), fromEarliest)
	g.commitAll(10)
	g.joinAll(cluster.Pods[2:], kgo.ClientID("-app v2"))
	story := canaryStory{g, cluster.Pods[0], g.partitionsOf(cluster.Pods[2])}
	g.commitAll(20)
	g.leave(cluster.Pods[2])
	g.awaitBalance()
	g.commitAll(30)
	return story
}

// paste runs a printed command, with flags added after the subcommand.
func (s canaryStory) paste(line string, flags ...string) (code int, stdout, stderr string) {
	s.t.Helper()
	words, err := exec.Command("sh", "-c", `printf '%s\n' `+line).Output()
	if err != nil {
		s.t.Fatalf("the shell cannot read %s: %v", line, err)
	}
	args := strings.Split(strings.TrimSpace(string(words)), "\n")[1:]
	return s.run(slices.Insert(args, 2, flags...)...)
}

func (s canaryStory) run(args ...string) (code int, stdout, stderr string) {
	command := s.pod.Command(args...)
	code = command.Wait(s.t)
	return code, command.Stdout.String(), command.Stderr.String()
}

func (s canaryStory) releases() (bad, first lag.Release) {
	var list lag.CommitHistory
	if err := json.Unmarshal([]byte(s.pod.Output("groups", "history", s.name, "--events", "-o", "json")), &list); err != nil {
		s.t.Fatal(err)
	}
	return list.Releases[0], list.Releases[1]
}

func (s canaryStory) leaveAll() {
	for pod := range s.members {
		s.leave(pod)
	}
}

func TestCanaryIsRepairedExactly(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) {
		s := playCanary(t, cluster, protocol)
		bad, first := s.releases()
		if bad.Records != 20 || !slices.Equal(bad.Topics[0].Partitions, s.canary) || first.Records != 160 {
			t.Errorf("the canary had the partitions %v, but the releases are %+v and %+v", s.canary, bad, first)
		}

		s.leaveAll()
		for _, r := range []lag.Release{bad, first} {
			code, stdout, stderr := s.paste(r.Range)
			file, err := rangefile.Parse("stdout", []byte(stdout))
			if code != exit.OK || err != nil || file.Ranges.Count() != r.Records {
				t.Errorf("%s has exited with %d (%v), want %d records:\n%s%s", r.Range, code, err, r.Records, stdout, stderr)
			}

			code, _, stderr = s.paste(r.Undo)
			if code != exit.OK {
				t.Errorf("%s has exited with %d:\n%s", r.Undo, code, stderr)
			}
		}

		// One of its partitions is already being replayed from further back.
		s.pod.Output("groups", "seek", s.name, "--topic", s.selection(int(s.canary[0])), "--to", "5", "--execute")
		time.Sleep(time.Minute) // until then, that could be the commit of an assign() consumer
		if code, stdout, stderr := s.paste(bad.Undo, "--execute"); code != exit.OK {
			t.Fatalf("%s has exited with %d:\n%s%s", bad.Undo, code, stdout, stderr)
		}
		want := allAt(30)
		want[s.canary[0]], want[s.canary[1]] = 5, 10
		s.expectOffsets(want)
	})
}

func TestReleaseThatRanUnderKafkaIsNotPassedOffAsExact(t *testing.T) {
	t.Parallel()
	runOnCluster(t, "handover", func(t *testing.T, cluster *sidecartest.Cluster) {
		s := playCanary(t, cluster, classicProtocol)
		s.leaveAll()
		s.pod.Output("handover", s.name, "--execute")
		if err := s.commitWithoutJoining(s.kafka, allAt(40)); err != nil {
			t.Fatal(err)
		}

		expectFallback := func() {
			t.Helper()
			bad, _ := s.releases()
			for _, command := range []string{"range", "undo"} {
				code, _, stderr := s.run("groups", command, s.name, "--release", bad.Name)
				fallback := regexp.MustCompile(`offset-sidecar groups undo --to .*`).FindString(stderr)
				if code == exit.OK || fallback != bad.Undo || bad.Range != "" {
					t.Fatalf("%s has exited with %d, want a failure with %q:\n%s", command, code, bad.Undo, stderr)
				}
			}
			if code, stdout, stderr := s.paste(bad.Undo); code != exit.OK || !regexp.MustCompile(` 40 +10\s`).MatchString(stdout) {
				t.Errorf("%s has exited with %d:\n%s%s", bad.Undo, code, stdout, stderr)
			}
		}
		expectFallback()
		s.pod.Output("adopt", s.name, "--execute")
		expectFallback()
	})
}

func TestMistakesWithReleaseAreExplained(t *testing.T) {
	t.Parallel()
	runOnCluster(t, "canary", func(t *testing.T, cluster *sidecartest.Cluster) {
		s := playCanary(t, cluster, classicProtocol)
		for args, want := range map[string]string{
			"range --release v2":                                     `no release "v2" of group orders-classic; they know '-app v2', '-app v1'`,
			"undo --release v2 --to 10m":                             "--release contradicts --to",
			"range --release v2 --processed":                         "--release contradicts --processed",
			"range --release v2 --backlog":                           "--backlog contradicts --release",
			"undo --release v2 --bootstrap " + sidecartest.KafkaAddr: "undo --to",
		} {
			code, _, stderr := s.run(append(strings.Fields("groups "+args), s.name)...)
			if code == exit.OK || !strings.Contains(stderr, want) {
				t.Errorf("%s has exited with %d, want %q:\n%s", args, code, want, stderr)
			}
		}
	})
}
