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
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	offsetsTopic = "__consumer_offsets"
	consumerTool = "org.apache.kafka.tools.consumer."

	// The group whose commits are read, and its partition by Java's hash.
	watched          = "watched-0"
	watchedPartition = 33
)

// background starts a program that runs until the test ends.
func background(t *testing.T, name string, cmd *exec.Cmd) *lab.Process {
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
	return background(t, "console consumer", exec.Command("java", paths(t).Java(lab.Newest, "96m", args...)...))
}

// awaitLine waits for a line that matches.
func awaitLine(t *testing.T, p *lab.Process, pattern string) {
	t.Helper()
	like := regexp.MustCompile(pattern)
	check(t, lab.Eventually(time.Minute, func() error {
		if !slices.ContainsFunc(p.Lines(), like.MatchString) {
			return fmt.Errorf("%s has printed no %s", p.Name, pattern)
		}
		return nil
	}))
}

// logReader gives the offsets that the watched group has committed for partition 0, as far as it has read.
type logReader func() []int64

func printed(p *lab.Process, pattern string) logReader {
	like, seen, commits := regexp.MustCompile(pattern), 0, []int64(nil)
	return func() []int64 {
		for lines := p.Lines(); seen < len(lines); seen++ {
			if found := like.FindStringSubmatch(lines[seen]); found != nil {
				n, _ := strconv.ParseInt(found[1], 10, 64)
				commits = append(commits, n)
			}
		}
		return commits
	}
}

func franzLogReader(t *testing.T, addr string, from int64) logReader {
	client := franz(t, addr, kgo.ConsumeResetOffset(kgo.NoResetOffset()), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{offsetsTopic: {watchedPartition: kgo.NewOffset().At(from)}}))
	var commits []int64
	return func() []int64 {
		client.PollFetches(within(t, 100*time.Millisecond)).EachRecord(func(r *kgo.Record) {
			var key kmsg.OffsetCommitKey
			var value kmsg.OffsetCommitValue
			if key.ReadFrom(r.Key) == nil && key.Group == watched && key.Partition == 0 && value.ReadFrom(r.Value) == nil {
				commits = append(commits, value.Offset)
			}
		})
		return commits
	}
}

// logReaders starts each kind of reader at an offset of the watched partition. None may reset its position.
func logReaders(t *testing.T, addr, of string, from int64) map[string]logReader {
	partition, offset, p := fmt.Sprint(watchedPartition), fmt.Sprint(from), paths(t)
	key := strings.Repeat("b", 4) + strings.Repeat("c", len(watched)) + strings.Repeat("b", 2+len(of)) + " i"
	return map[string]logReader{
		"java": printed(consoleConsumer(t, addr, "--topic", offsetsTopic, "--partition", partition, "--offset", offset, "--formatter", consumerTool+"OffsetsMessageFormatter",
			"--command-property", "auto.offset.reset=none"), `"group":"`+watched+`".*"partition":0}.*"version":3,.*"offset":(\d+)`),
		"kcat": printed(background(t, "kcat", exec.Command("kcat", "-b", addr, "-C", "-Equ", "-t", offsetsTopic, "-p", partition, "-o", offset,
			"-X", "check.crcs=true", "-X", "auto.offset.reset=error", "-s", "key=>"+key, "-s", "value=>h q", "-f", `%k %s\n`)), watched+`\S* 0 3 (\d+)$`),
		"kafka-python": printed(background(t, "kafka-python", exec.Command(filepath.Join(p.Cache, "python/bin/python"),
			filepath.Join(p.Root, "e2e/clients/python/offsets.py"), addr, partition, offset)), `^`+watched+` (\d+)$`),
		"franz-go": franzLogReader(t, addr, from),
	}
}

// compactAll has other groups commit until each sidecar has compacted its log once more.
func compactAll(t *testing.T, c *lab.Cluster, of string) {
	t.Helper()
	passes := func(s *lab.Sidecar) float64 {
		n, _ := s.Metric("offset_sidecar_compaction_duration_seconds_count")
		return n
	}
	var before []float64
	for _, s := range c.Sidecars {
		before = append(before, passes(s))
	}
	filler := lab.Commits{Addr: c.Sidecars[0].Addr(), Topic: of, Prefix: strings.Repeat("f", 1000), Groups: 6, Each: 6, Partitions: 100, Rounds: 1, Every: 150 * time.Millisecond}
	for i, s := range c.Sidecars {
		check(t, lab.Eventually(time.Minute, func() error {
			if passes(s) > before[i] {
				return nil
			}
			return fmt.Errorf("no compaction; failed commits: %v", filler.Run(t.Context(), time.Now().UnixMilli()).Failed)
		}))
	}
}

// TestReadersFollowTheLog: each reader begins at 0 and in the middle of a log with gaps, and goes on over a compaction and a failover,
// while 1,000 offsets a second are committed.
func TestReadersFollowTheLog(t *testing.T) {
	k := kafka(t, lab.Newest, 1)
	of := topic(t, k, "read-log", 100)
	c := sidecars(t, k, 3, 3, "--upstream-offsets", "off")
	addr, stays := addrs(c), others(c, active(t, c))[0]
	load := lab.Commits{Addr: stays.Addr(), Topic: of, Prefix: "watched", Groups: 1, Partitions: 10, Every: 10 * time.Millisecond, Rounds: 200}
	eventuallyCommits(t, stays, watched, topic(t, k, "kept-log", 1), 0) // nothing supersedes this record
	middle := load.Run(t.Context(), 0).Tried[0]
	ends, err := admin(t, addr).ListEndOffsets(t.Context(), offsetsTopic)
	check(t, err)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	ended := make(chan int64, 1)
	load.Rounds = 0
	go func() { ended <- load.Run(ctx, middle).Tried[0] }()
	compactAll(t, c, of)

	readers := []map[string]logReader{logReaders(t, addr, of, 0), logReaders(t, addr, of, ends[offsetsTopic][watchedPartition].Offset)}
	groups := consoleConsumer(t, addr, "--topic", offsetsTopic, "--from-beginning", "--group", "formatter", "--formatter", consumerTool+"GroupMetadataMessageFormatter")
	reach := func(commit int64) {
		t.Helper()
		for _, each := range readers {
			for name, read := range each {
				check(t, lab.Eventually(90*time.Second, func() error {
					if got := read(); len(got) == 0 || got[len(got)-1] < commit {
						return fmt.Errorf("%s has read %d commits, and not yet %d", name, len(got), commit)
					}
					return nil
				}))
			}
		}
	}
	reach(middle + 1)
	awaitLine(t, groups, `"group":"formatter".*"version":3,.*"clientId":"console-consumer"`)
	compactAll(t, c, of)
	killActive(t, c)
	stop()
	last := <-ended + 1
	eventuallyCommits(t, stays, watched, of, last)
	reach(last)
	for i, each := range readers {
		for name, read := range each {
			got := read()
			before := got[:slices.Index(got, last)] // the last commit may have been repeated
			ascends := slices.IsSorted(got) && len(slices.Compact(slices.Clone(before))) == len(before)
			if !ascends || i == 0 && (got[0] != 0 || len(before) == int(last)) || i == 1 && got[0] <= middle {
				t.Errorf("%s, from the middle (%d): %v, has read %v", name, middle, i == 1, got)
			}
		}
	}
	_, err = admin(t, addr).DeleteGroup(t.Context(), watched)
	check(t, err)
	awaitLine(t, groups, `"group":"`+watched+`".*"value":null`)
}

// TestKafkasOwnToolsReadTheLog: by a pattern that has another topic, too; then with every broker stopped.
func TestKafkasOwnToolsReadTheLog(t *testing.T) {
	k := kafka(t, lab.Newest, 1)
	of, s := topic(t, k, "beside-log", 1), sidecar(t, k)
	both := consoleConsumer(t, s.Addr(), "--include", of+"|"+offsetsTopic, "--from-beginning", "--command-property", "exclude.internal.topics=false", "--formatter-property", "print.key=true")
	for i := range 2 {
		eventuallyCommits(t, s, fmt.Sprint("watched-", i), of, 41)
		awaitLine(t, both, fmt.Sprint("watched-", i))
		produce(t, k.Addrs(), of, i, i+1)
		awaitLine(t, both, fmt.Sprintf(`^k%d\s`, i))
	}
	both.Kill()

	k.Brokers[0].Kill()
	defer restore(t, k)
	reader := consoleConsumer(t, s.Addr(), "--topic", offsetsTopic, "--from-beginning", "--formatter", consumerTool+"OffsetsMessageFormatter")
	awaitLine(t, reader, watched+`.*"offset":41,`)
	eventuallyCommits(t, s, watched, of, 42)
	awaitLine(t, reader, watched+`.*"offset":42,`)
	for want, command := range map[string][]string{
		`PartitionCount: 50.*cleanup.policy=compact(?s:.*)Partition: 49\s+Leader: \d`: {"TopicCommand", "--describe"},
		fmt.Sprintf(`%s:%d:[1-9]`, offsetsTopic, watchedPartition):                    {"GetOffsetShell", "--time=latest"},
	} {
		if out := tool(t, "", "org.apache.kafka.tools."+command[0], command[1], "--bootstrap-server", s.Addr(), "--topic", offsetsTopic); !regexp.MustCompile(want).MatchString(out) {
			t.Errorf("%s has printed no %s:\n%s", command[0], want, out)
		}
	}
}

// TestReadersThatNeverReadHarmNobody: 200 of them ask for the whole log 64 times each, in 256 MiB.
func TestReadersThatNeverReadHarmNobody(t *testing.T) {
	k := kafka(t, lab.Newest, 1)
	of := topic(t, k, "never-read", 100)
	s, room := cramped(t, k, "--upstream-offsets", "off", "--upstream-timeout", "4s")
	load := lab.Commits{Addr: s.Addr(), Topic: of, Prefix: "watched", Groups: 500, Each: 100, Partitions: 100, Rounds: 1}
	load.Run(t.Context(), 0)
	for range 200 {
		deaf := dialRaw(t, s.Addr())
		for range 64 {
			check(t, deaf.send(lab.FetchOfLog(), time.Minute))
		}
	}
	o := load.Run(t.Context(), 1)
	check(t, load.Verify(o))
	read := franzLogReader(t, s.Addr(), 0)
	check(t, lab.Eventually(time.Minute, func() error {
		waiting, err := s.Metric("offset_sidecar_offsets_topic_fetches")
		if got := read(); !slices.Contains(got, 2) || waiting > 1 {
			return fmt.Errorf("a sound reader has got %v, and %v fetches are left", got, waiting)
		}
		return err
	}))
	if survived(t, s, room, o); o.Failures() > 0 {
		t.Errorf("commits have failed: %v", o.Failed)
	}
}
