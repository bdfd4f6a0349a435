//go:build e2e

package proxy

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

func consoleConsumer(t *testing.T, addr string, args ...string) *lab.Process {
	t.Helper()
	args = append([]string{rig.ConsumerTool + "ConsoleConsumer", "--bootstrap-server", addr}, args...)
	return rig.StartBackground(t, "console consumer",
		exec.Command("java", rig.Paths(t).Java(lab.Newest, "96m", args...)...))
}

// awaitLine waits until p has printed a line that matches pattern.
func awaitLine(t *testing.T, p *lab.Process, pattern string) {
	t.Helper()
	_, err := p.WaitLine(0, regexp.MustCompile(pattern).MatchString)
	rig.Check(t, err)
}

func outputLogReader(p *lab.Process, pattern string) rig.LogReader {
	re, seen, commits := regexp.MustCompile(pattern), 0, []int64(nil)
	return func() []int64 {
		for lines := p.Lines(); seen < len(lines); seen++ {
			if found := re.FindStringSubmatch(lines[seen]); found != nil {
				n, _ := strconv.ParseInt(found[1], 10, 64)
				commits = append(commits, n)
			}
		}
		return commits
	}
}

// startLogReaders starts one reader per client library at an offset of WatchedPartition. None may reset its position.
func startLogReaders(t *testing.T, addr, topicName string, from int64) map[string]rig.LogReader {
	partition, offset, p := fmt.Sprint(rig.WatchedPartition), fmt.Sprint(from), rig.Paths(t)
	key := strings.Repeat("b", 4) + strings.Repeat("c", len(rig.WatchedGroup)) + strings.Repeat("b",
		2+len(topicName)) + " i"
	return map[string]rig.LogReader{
		"java": outputLogReader(consoleConsumer(t, addr, "--topic", rig.OffsetsTopic, "--partition", partition,
			"--offset", offset, "--formatter", rig.ConsumerTool+"OffsetsMessageFormatter",
			"--command-property", "auto.offset.reset=none"),
			`"group":"`+rig.WatchedGroup+`".*"partition":0}.*"version":3,.*"offset":(\d+)`),
		"kcat": outputLogReader(rig.StartBackground(t, "kcat",
			exec.Command("kcat", "-b", addr, "-C", "-Equ", "-t", rig.OffsetsTopic, "-p", partition, "-o", offset,
				"-X", "check.crcs=true", "-X", "auto.offset.reset=error", "-s", "key=>"+key,
				"-s", "value=>h q", "-f", `%k %s\n`)), rig.WatchedGroup+`\S* 0 3 (\d+)$`),
		"kafka-python": outputLogReader(rig.StartBackground(t, "kafka-python",
			exec.Command(filepath.Join(p.Cache, "python/bin/python"),
				filepath.Join(p.Root, "e2e/clients/python/offsets.py"), addr, partition, offset)),
			`^`+rig.WatchedGroup+` (\d+)$`),
		"franz-go": rig.FranzLogReader(t, addr, from),
	}
}

// forceCompaction commits to other groups until each sidecar has compacted its log once more.
func forceCompaction(t *testing.T, c *lab.Cluster, topicName string) {
	t.Helper()
	passes := func(s *lab.Sidecar) float64 {
		n, _ := s.Metric("offset_sidecar_compaction_duration_seconds_count")
		return n
	}
	var before []float64
	for _, s := range c.Sidecars {
		before = append(before, passes(s))
	}
	filler := lab.CommitLoad{Addr: c.Sidecars[0].Addr(), Topic: topicName, Prefix: strings.Repeat("f", 1000),
		Groups: 6, GroupsPerConn: 6, Partitions: 100, Rounds: 1, Interval: 150 * time.Millisecond}
	for i, s := range c.Sidecars {
		wait.NoError(t, func() error {
			if passes(s) > before[i] {
				return nil
			}
			return fmt.Errorf("no compaction; failed commits: %v", filler.Run(t.Context(), time.Now().UnixMilli()).Failed)
		})
	}
}

// Each reader starts both at 0 and in the middle of a compacted log, and continues across a compaction and a
// failover, while 1,000 offsets per second are committed.
func TestReadersFollowOffsetsTopic(t *testing.T) {
	t.Parallel()
	rig.LongOnly(t, "it takes a minute")
	k := rig.SharedKafka(t, lab.Newest)
	topicName := rig.CreateTopic(t, k, "read-log", 100)
	c := rig.StartCluster(t, k, 3, 3, "--upstream-offsets", "off")
	addr, survivor := rig.BootstrapAddrs(c), rig.RunningExcept(c, rig.ActiveSidecar(t, c))[0]
	load := lab.CommitLoad{Addr: survivor.Addr(), Topic: topicName, Prefix: "watched", Groups: 1,
		Partitions: 10, Interval: 10 * time.Millisecond, Rounds: 200}
	rig.CommitEventually(t, survivor, rig.WatchedGroup, rig.CreateTopic(t, k, "kept-log", 1), 0) // nothing supersedes this record
	middle := load.Run(t.Context(), 0).LastSent[0]
	ends, err := rig.NewAdmin(t, addr).ListEndOffsets(t.Context(), rig.OffsetsTopic)
	rig.Check(t, err)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	lastSent := make(chan int64, 1)
	load.Rounds = 0
	go func() { lastSent <- load.Run(ctx, middle).LastSent[0] }()
	forceCompaction(t, c, topicName)

	readers := []map[string]rig.LogReader{startLogReaders(t, addr, topicName, 0),
		startLogReaders(t, addr, topicName, ends[rig.OffsetsTopic][rig.WatchedPartition].Offset)}
	groups := consoleConsumer(t, addr, "--topic", rig.OffsetsTopic, "--from-beginning", "--group", "formatter",
		"--formatter", rig.ConsumerTool+"GroupMetadataMessageFormatter")
	waitRead := func(commit int64) {
		t.Helper()
		for _, set := range readers {
			for name, read := range set {
				wait.NoError(t, func() error {
					if got := read(); len(got) == 0 || got[len(got)-1] < commit {
						return fmt.Errorf("%s has read %d commits, but not yet offset %d", name, len(got), commit)
					}
					return nil
				})
			}
		}
	}
	waitRead(middle + 1)
	awaitLine(t, groups, `"group":"formatter".*"version":3,.*"clientId":"console-consumer"`)
	forceCompaction(t, c, topicName)
	rig.BounceActive(t, c)
	stop()
	last := <-lastSent + 1
	rig.CommitEventually(t, survivor, rig.WatchedGroup, topicName, last)
	waitRead(last)
	for i, set := range readers {
		for name, read := range set {
			got := read()
			before := got[:slices.Index(got, last)] // the last commit may have been repeated
			ascends := slices.IsSorted(got) && len(slices.Compact(slices.Clone(before))) == len(before)
			if !ascends || i == 0 && (got[0] != 0 || len(before) == int(last)) || i == 1 && got[0] <= middle {
				t.Errorf("%s read the wrong commits (middle %d, started in the middle: %v): %v", name, middle, i == 1, got)
			}
		}
	}
	_, err = rig.NewAdmin(t, addr).DeleteGroup(t.Context(), rig.WatchedGroup)
	rig.Check(t, err)
	awaitLine(t, groups, `"group":"`+rig.WatchedGroup+`".*"value":null`)
}

// The tools read __consumer_offsets through a pattern that also matches an upstream topic, and then with the broker
// down.
func TestKafkasOwnToolsReadOffsetsTopic(t *testing.T) {
	t.Parallel()
	k := rig.OwnKafka(t, lab.Newest)
	topicName, s := rig.CreateTopic(t, k, "beside-log", 1), rig.StartSidecar(t, k)
	both := consoleConsumer(t, s.Addr(), "--include", topicName+"|"+rig.OffsetsTopic,
		"--from-beginning", "--command-property", "exclude.internal.topics=false", "--formatter-property", "print.key=true")
	for i := range 2 {
		rig.CommitEventually(t, s, fmt.Sprint("watched-", i), topicName, 41)
		awaitLine(t, both, fmt.Sprint("watched-", i))
		rig.Produce(t, k.Addrs(), topicName, i, i+1)
		awaitLine(t, both, fmt.Sprintf(`^k%d\s`, i))
	}
	both.Kill()

	k.Brokers[0].Kill()
	reader := consoleConsumer(t, s.Addr(), "--topic", rig.OffsetsTopic,
		"--from-beginning", "--formatter", rig.ConsumerTool+"OffsetsMessageFormatter")
	awaitLine(t, reader, rig.WatchedGroup+`.*"offset":41,`)
	rig.CommitEventually(t, s, rig.WatchedGroup, topicName, 42)
	awaitLine(t, reader, rig.WatchedGroup+`.*"offset":42,`)
	for want, command := range map[string][]string{
		`PartitionCount: 50.*cleanup.policy=compact(?s:.*)Partition: 49\s+Leader: \d`: {"TopicCommand", "--describe"},
		fmt.Sprintf(`%s:%d:[1-9]`, rig.OffsetsTopic, rig.WatchedPartition):            {"GetOffsetShell", "--time=latest"},
	} {
		if out := rig.KafkaTool(t, "", "org.apache.kafka.tools."+command[0], command[1], "--bootstrap-server", s.Addr(), "--topic", rig.OffsetsTopic); !regexp.MustCompile(want).MatchString(out) {
			t.Errorf("the output of %s does not match %s:\n%s", command[0], want, out)
		}
	}
}
