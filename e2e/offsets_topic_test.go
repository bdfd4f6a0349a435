//go:build e2e

package e2e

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
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	offsetsTopic = "__consumer_offsets"
	consumerTool = "org.apache.kafka.tools.consumer."

	// The group whose commits the tests read, and its partition of __consumer_offsets.
	watchedGroup     = "watched-0"
	watchedPartition = 33
)

// startBackground starts a program that is killed when the test ends.
func startBackground(t *testing.T, name string, cmd *exec.Cmd) *lab.Process {
	t.Helper()
	p, err := lab.StartCommand(name, cmd)
	check(t, err)
	t.Cleanup(func() {
		if p.Kill(); t.Failed() {
			t.Logf("%s:\n%s", name, p.Tail(8))
		}
	})
	return p
}

func consoleConsumer(t *testing.T, addr string, args ...string) *lab.Process {
	t.Helper()
	args = append([]string{consumerTool + "ConsoleConsumer", "--bootstrap-server", addr}, args...)
	return startBackground(t, "console consumer", exec.Command("java", labPaths(t).Java(lab.Newest, "96m", args...)...))
}

// awaitLine waits until p has printed a line that matches pattern.
func awaitLine(t *testing.T, p *lab.Process, pattern string) {
	t.Helper()
	_, err := p.WaitLine(0, regexp.MustCompile(pattern).MatchString)
	check(t, err)
}

// logReader returns the offsets that watchedGroup has committed for partition 0, as read from __consumer_offsets so
// far.
type logReader func() []int64

func outputLogReader(p *lab.Process, pattern string) logReader {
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

func franzLogReader(t *testing.T, addr string, from int64) logReader {
	client := newClient(t, addr, kgo.ConsumeResetOffset(kgo.NoResetOffset()), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{offsetsTopic: {watchedPartition: kgo.NewOffset().At(from)}}))
	var commits []int64
	return func() []int64 {
		client.PollFetches(timeoutCtx(t, 100*time.Millisecond)).EachRecord(func(r *kgo.Record) {
			var key kmsg.OffsetCommitKey
			var value kmsg.OffsetCommitValue
			if key.ReadFrom(r.Key) == nil && key.Group == watchedGroup && key.Partition == 0 && value.ReadFrom(r.Value) == nil {
				commits = append(commits, value.Offset)
			}
		})
		return commits
	}
}

// startLogReaders starts one reader per client library at an offset of watchedPartition. None may reset its position.
func startLogReaders(t *testing.T, addr, topicName string, from int64) map[string]logReader {
	partition, offset, p := fmt.Sprint(watchedPartition), fmt.Sprint(from), labPaths(t)
	key := strings.Repeat("b", 4) + strings.Repeat("c", len(watchedGroup)) + strings.Repeat("b", 2+len(topicName)) + " i"
	return map[string]logReader{
		"java": outputLogReader(consoleConsumer(t, addr, "--topic", offsetsTopic, "--partition", partition,
			"--offset", offset, "--formatter", consumerTool+"OffsetsMessageFormatter",
			"--command-property", "auto.offset.reset=none"),
			`"group":"`+watchedGroup+`".*"partition":0}.*"version":3,.*"offset":(\d+)`),
		"kcat": outputLogReader(startBackground(t, "kcat",
			exec.Command("kcat", "-b", addr, "-C", "-Equ", "-t", offsetsTopic, "-p", partition, "-o", offset,
				"-X", "check.crcs=true", "-X", "auto.offset.reset=error", "-s", "key=>"+key,
				"-s", "value=>h q", "-f", `%k %s\n`)), watchedGroup+`\S* 0 3 (\d+)$`),
		"kafka-python": outputLogReader(startBackground(t, "kafka-python",
			exec.Command(filepath.Join(p.Cache, "python/bin/python"),
				filepath.Join(p.Root, "e2e/clients/python/offsets.py"), addr, partition, offset)),
			`^`+watchedGroup+` (\d+)$`),
		"franz-go": franzLogReader(t, addr, from),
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
	longOnly(t, "it takes a minute")
	k := sharedKafka(t, lab.Newest)
	topicName := createTopic(t, k, "read-log", 100)
	c := startCluster(t, k, 3, 3, "--upstream-offsets", "off")
	addr, survivor := bootstrapAddrs(c), runningExcept(c, activeSidecar(t, c))[0]
	load := lab.CommitLoad{Addr: survivor.Addr(), Topic: topicName, Prefix: "watched", Groups: 1,
		Partitions: 10, Interval: 10 * time.Millisecond, Rounds: 200}
	commitEventually(t, survivor, watchedGroup, createTopic(t, k, "kept-log", 1), 0) // nothing supersedes this record
	middle := load.Run(t.Context(), 0).LastSent[0]
	ends, err := newAdmin(t, addr).ListEndOffsets(t.Context(), offsetsTopic)
	check(t, err)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	lastSent := make(chan int64, 1)
	load.Rounds = 0
	go func() { lastSent <- load.Run(ctx, middle).LastSent[0] }()
	forceCompaction(t, c, topicName)

	readers := []map[string]logReader{startLogReaders(t, addr, topicName, 0),
		startLogReaders(t, addr, topicName, ends[offsetsTopic][watchedPartition].Offset)}
	groups := consoleConsumer(t, addr, "--topic", offsetsTopic, "--from-beginning", "--group", "formatter",
		"--formatter", consumerTool+"GroupMetadataMessageFormatter")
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
	bounceActive(t, c)
	stop()
	last := <-lastSent + 1
	commitEventually(t, survivor, watchedGroup, topicName, last)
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
	_, err = newAdmin(t, addr).DeleteGroup(t.Context(), watchedGroup)
	check(t, err)
	awaitLine(t, groups, `"group":"`+watchedGroup+`".*"value":null`)
}

// The tools read __consumer_offsets through a pattern that also matches an upstream topic, and then with the broker
// down.
func TestKafkasOwnToolsReadOffsetsTopic(t *testing.T) {
	t.Parallel()
	k := ownKafka(t, lab.Newest)
	topicName, s := createTopic(t, k, "beside-log", 1), startSidecar(t, k)
	both := consoleConsumer(t, s.Addr(), "--include", topicName+"|"+offsetsTopic,
		"--from-beginning", "--command-property", "exclude.internal.topics=false", "--formatter-property", "print.key=true")
	for i := range 2 {
		commitEventually(t, s, fmt.Sprint("watched-", i), topicName, 41)
		awaitLine(t, both, fmt.Sprint("watched-", i))
		produce(t, k.Addrs(), topicName, i, i+1)
		awaitLine(t, both, fmt.Sprintf(`^k%d\s`, i))
	}
	both.Kill()

	k.Brokers[0].Kill()
	reader := consoleConsumer(t, s.Addr(), "--topic", offsetsTopic,
		"--from-beginning", "--formatter", consumerTool+"OffsetsMessageFormatter")
	awaitLine(t, reader, watchedGroup+`.*"offset":41,`)
	commitEventually(t, s, watchedGroup, topicName, 42)
	awaitLine(t, reader, watchedGroup+`.*"offset":42,`)
	for want, command := range map[string][]string{
		`PartitionCount: 50.*cleanup.policy=compact(?s:.*)Partition: 49\s+Leader: \d`: {"TopicCommand", "--describe"},
		fmt.Sprintf(`%s:%d:[1-9]`, offsetsTopic, watchedPartition):                    {"GetOffsetShell", "--time=latest"},
	} {
		if out := kafkaTool(t, "", "org.apache.kafka.tools."+command[0], command[1], "--bootstrap-server", s.Addr(), "--topic", offsetsTopic); !regexp.MustCompile(want).MatchString(out) {
			t.Errorf("the output of %s does not match %s:\n%s", command[0], want, out)
		}
	}
}

// 200 clients each request the whole log 64 times from a sidecar with 256 MiB, and never read the responses.
func TestReadersThatNeverReadDoNoHarm(t *testing.T) {
	k := sharedKafka(t, lab.Newest)
	topicName := createTopic(t, k, "never-read", 100)
	s, cgroup := startMemoryLimitedSidecar(t, k, "--upstream-offsets", "off", "--upstream-timeout", "4s")
	load := lab.CommitLoad{Addr: s.Addr(), Topic: topicName, Prefix: "watched", Groups: 500,
		GroupsPerConn: 100, Partitions: 100, Rounds: 1}
	load.Run(t.Context(), 0)
	for range 200 {
		conn := dialRaw(t, s.Addr())
		for range 64 {
			check(t, conn.send(lab.OffsetsTopicFetch(), time.Minute))
		}
	}
	result := load.Run(t.Context(), 1)
	check(t, load.Verify(result))
	read := franzLogReader(t, s.Addr(), 0)
	wait.NoError(t, func() error {
		waiting, err := s.Metric("offset_sidecar_offsets_topic_fetches")
		if got := read(); !slices.Contains(got, 2) || waiting > 1 {
			return fmt.Errorf("a well-behaved reader got %v, and %v fetches are still pending", got, waiting)
		}
		return err
	})
	if checkSurvived(t, s, cgroup, result); result.Failures() > 0 {
		t.Errorf("commits failed: %v", result.Failed)
	}
}
