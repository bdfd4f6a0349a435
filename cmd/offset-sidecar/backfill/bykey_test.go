package backfill

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/syncbuf"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// keyedKafka adds the offsets from 20 on to startKafka's topic, with keys that repeat after so many. Group billing has no
// members, and is at the first of them.
func keyedKafka(t *testing.T, records, keys int) (addr string, admin *kadm.Client) {
	addr, admin = startKafka(t)
	var all []*kgo.Record
	for i := range records {
		all = append(all, &kgo.Record{Topic: "orders", Key: fmt.Append(nil, i%keys), Value: []byte("value")})
	}
	if err := cmdtest.Client(t, addr).ProduceSync(t.Context(), all...).FirstErr(); err != nil {
		t.Fatal(err)
	}
	moveBilling(t, admin, 20)
	return addr, admin
}

func moveBilling(t *testing.T, admin *kadm.Client, to int64) {
	var offsets kadm.Offsets
	offsets.AddOffset("orders", 0, to, -1)
	if err := admin.CommitAllOffsets(t.Context(), "billing", offsets); err != nil {
		t.Fatal(err)
	}
}

func orders(bounds ...int64) (ranges rangefile.Ranges) {
	for pair := range slices.Chunk(bounds, 2) {
		ranges = append(ranges, rangefile.Range{Topic: "orders", Start: pair[0], Stop: pair[1]})
	}
	return ranges
}

func writeRanges(t *testing.T, ranges rangefile.Ranges) string {
	return cmdtest.File(t, "gap.json", string(rangefile.File{Group: "billing", Ranges: ranges}.Encode()))
}

func processed(out string) (offsets []int) {
	for _, match := range regexp.MustCompile(`got (\d+)\n`).FindAllStringSubmatch(out, -1) {
		offset, _ := strconv.Atoi(match[1])
		offsets = append(offsets, offset)
	}
	return offsets
}

const plain = `exec "$0" application`

// groupArgs is scriptArgs for the backlog of group billing.
func groupArgs(addr, script string, flags ...string) []string {
	return scriptArgs("--group=billing", addr, script, append(flags, "--by-key")...)
}

func expectOffset(t *testing.T, admin *kadm.Client, want int64) {
	t.Helper()
	offsets, err := admin.FetchOffsets(t.Context(), "billing")
	if got := offsets["orders"][0].At; err != nil || got != want {
		t.Errorf("the group is at offset %d (%v), want %d", got, err, want)
	}
}

// expectProcessed checks that the applications have printed each offset of some ranges once, and no other.
func expectProcessed(t *testing.T, out string, ranges rangefile.Ranges) {
	t.Helper()
	var want []int
	for _, r := range ranges {
		for offset := r.Start; offset < r.Stop; offset++ {
			want = append(want, int(offset))
		}
	}
	if got := slices.Sorted(slices.Values(processed(out))); !slices.Equal(got, want) {
		t.Errorf("processed %v, want %v", got, ranges)
	}
}

// background is a launcher that is still running.
type background struct {
	*testing.T
	out  syncbuf.Buffer
	code chan int
}

func startLauncher(t *testing.T, args []string) *background {
	b := &background{T: t, code: make(chan int, 1)}
	go func() { b.code <- program(&b.out, nil).Run(append([]string{"offset-sidecar", "backfill"}, args...)) }()
	return b
}

func (b *background) await(text string) {
	b.Helper()
	wait.NoError(b, func() error {
		if out := b.out.String(); !strings.Contains(out, text) {
			return fmt.Errorf("no %q in:\n%s", text, out)
		}
		return nil
	})
}

func (b *background) expect(wantCode int, wants ...string) string {
	b.Helper()
	if code := <-b.code; code != wantCode {
		b.Fatalf("exit code %d, want %d:\n%s", code, wantCode, b.out.String())
	}
	for _, want := range wants {
		b.await(want)
	}
	return b.out.String()
}

// joinBilling starts a member that commits nothing, and returns the function that stops it.
func joinBilling(t *testing.T, addr string) (leave func()) {
	member := cmdtest.Client(t, addr, kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"), kgo.DisableAutoCommit())
	member.PollRecords(t.Context(), 1)
	return member.LeaveGroup
}

func TestBacklogIsProcessedInKeyOrderAndTheGroupMovesLast(t *testing.T) {
	const keys = 7
	addr, admin := keyedKafka(t, 40, keys)
	args := groupArgs(addr, plain, "--workers", "2")
	out := expectRun(t, args, 0, "Done: 40 offsets", "delivered in order", "Moved group billing past orders-0 offsets 20 to 59",
		"start the consumers of group billing")
	expectProcessed(t, out, orders(20, 60))
	expectOffset(t, admin, 60)

	newest := map[int]int{}
	for _, offset := range processed(out) {
		if offset <= newest[offset%keys] {
			t.Errorf("offset %d is out of order", offset)
		}
		newest[offset%keys] = offset
	}
	expectProcessed(t, expectRun(t, args, 0, "no records left", "start the consumers"), nil)
}

func TestTopicThatOnlyTheCopiesShowNeedsAnOffsetOrASelection(t *testing.T) {
	addr, admin := keyedKafka(t, 10, 3)
	if _, err := admin.CreateTopic(t.Context(), 1, 1, nil, "refunds"); err != nil {
		t.Fatal(err)
	}
	cmdtest.Produce(t, addr, "refunds", 0, 1)
	const script = "MORE_TOPICS='refunds absent' " + plain
	expectRun(t, groupArgs(addr, script), 1,
		"subscribes to refunds, in which", "with --topic", "groups seek billing --topic refunds --to earliest --bootstrap")
	expectOffset(t, admin, 20)

	expectRun(t, groupArgs(addr, script, "--topic", "orders"), 0)
	expectOffset(t, admin, 30)
}

func TestEmptyLogsHaveNoBacklogAndGetTheirStart(t *testing.T) {
	addr, admin := keyedKafka(t, 10, 3)
	if _, err := admin.CreatePartitions(t.Context(), 1, "orders"); err != nil {
		t.Fatal(err)
	}
	if _, err := admin.CreateTopic(t.Context(), 1, 1, nil, "retries"); err != nil {
		t.Fatal(err)
	}
	expectStarts := func(want int) {
		t.Helper()
		offsets, err := admin.FetchOffsets(t.Context(), "billing")
		starts := slices.DeleteFunc(offsets.Sorted(), func(o kadm.OffsetResponse) bool { return o.At != 0 })
		if err != nil || len(starts) != want {
			t.Errorf("the group has the offsets %v (%v), want %d at 0", offsets, err, want)
		}
	}

	expectRun(t, []string{"--group=billing", "--by-key", "--upstream", addr, "--allow-listener"}, 0, "10 offsets", "add --execute")
	expectStarts(0)
	expectProcessed(t, expectRun(t, groupArgs(addr, "MORE_TOPICS=retries "+plain), 0), orders(20, 30))
	expectOffset(t, admin, 30)
	expectStarts(2)
}

func TestPlanIsRefusedBeforeProductionIsStopped(t *testing.T) {
	addr, admin := keyedKafka(t, 10, 3)
	joinBilling(t, addr)
	deleteUpTo(t, admin, 25)
	cmdtest.AssertLacks(t, expectRun(t, groupArgs(addr, plain, "--wait", "5s"), 1, "have expired"), "Stop its consumers")
}

func TestFileIsUsedFromTheGroupsOffsetAndKeepsItsGaps(t *testing.T) {
	addr, admin := keyedKafka(t, 40, 7)
	path := writeRanges(t, orders(10, 30, 35, 50))
	out := expectRun(t, scriptArgs(path, addr, plain, "--by-key"), 0, "leaves out orders-0 offsets 30 to 34")
	expectProcessed(t, out, orders(20, 30, 35, 50))
	expectOffset(t, admin, 50)
	if _, err := os.Stat(path + ".done"); err == nil {
		t.Error("a backfill by key has written a list of finished ranges")
	}
}

func TestRehearsalAndLeftOutRecordsByKey(t *testing.T) {
	addr, admin := keyedKafka(t, 10, 3)
	out := expectRun(t, groupArgs(addr, plain, "--first", "3", "--leave-out", "orders:0:20"), 0, "only a rehearsal", "stale value")
	expectProcessed(t, out, orders(21, 23))
	expectOffset(t, admin, 23)

	expectProcessed(t, expectRun(t, groupArgs(addr, plain, "--leave-out", "orders:0:28-29"), 0), orders(23, 28))
	expectOffset(t, admin, 30)
}

func TestPlanByKeySaysWhatItGainsAndCostsAlsoForARunningGroup(t *testing.T) {
	for keys, wants := range map[int][]string{
		2000: {"sample of 2,000 of the records", "Speed-up: at most 3.", "backlog 4 times", "in silence", "must drain"},
		1:    {"busiest part has 100%", "at most 1.0 times", "leave out --by-key"},
	} {
		addr, _ := keyedKafka(t, 2000, keys)
		joinBilling(t, addr)
		args := []string{"--group", "billing", "--upstream", addr, "--by-key", "--workers", "4", "--allow-listener"}
		out := expectRun(t, args, 0, append(wants, "has members", "add --execute")...)
		cmdtest.AssertLacks(t, out, "Order is given up")
		cmdtest.AssertLacks(t, out, "refused")
		if strings.Index(out, "has members") > strings.Index(out, "in silence") ||
			strings.Index(out, "in silence") > strings.Index(out, "Speed-up") {
			t.Errorf("want what to do, then the cautions, then the figures:\n%s", out)
		}
	}
}

func TestNoFlagAcceptsMembersWithoutAPause(t *testing.T) {
	addr, admin := keyedKafka(t, 10, 3)
	leave := joinBilling(t, addr)
	out := expectRun(t, groupArgs(addr, plain, "--force", "--assume-paused", "--wait", "0s"), 1, "has members", "Stop its consumers")
	expectProcessed(t, out, nil)

	launcher := startLauncher(t, groupArgs(addr, plain))
	launcher.await("Waiting up to 2m")
	leave()
	moveBilling(t, admin, 20)
	expectProcessed(t, launcher.expect(0), orders(20, 30))
}

func TestNoCopyStartsBeforeTheGroupHasBeenStoppedForTheFinalWait(t *testing.T) {
	addr, admin := keyedKafka(t, 10, 3)
	const finalWait = 2 * time.Second
	started := filepath.Join(t.TempDir(), "started")
	began := time.Now()
	launcher := startLauncher(t, groupArgs(addr, ": >"+started+"; "+plain, "--final-wait", finalWait.String(), "--trust-commits"))
	wait.NoError(t, func() error {
		_, err := os.Stat(started)
		return err
	})
	if waited := time.Since(began); waited < finalWait {
		t.Errorf("a copy has started after %v", waited)
	}
	launcher.expect(0)

	moveBilling(t, admin, 20)
	launcher = startLauncher(t, groupArgs(addr, plain, "--final-wait", "1h"))
	launcher.await("Waiting for --final-wait")
	moveBilling(t, admin, 21)
	expectProcessed(t, launcher.expect(1, "is at offset 21", "No copy was started"), nil)
}

func TestFailureByKeyLeavesTheGroupAtWhatSomePartHasLeft(t *testing.T) {
	addr, admin := keyedKafka(t, 20, 5)
	script := `[ $OFFSET_SIDECAR_WORKER = 0 ] && ` + plain
	out := expectRun(t, groupArgs(addr, script, "--workers", "2", "--retries", "0"), 1,
		"Part 0 is done", "Not done: 1 of 2 parts, with 20 offsets", "was not moved", "neither skips a record")
	cmdtest.AssertLacks(t, out, "groups seek")
	expectOffset(t, admin, 20)
}

func TestOnlyTheStartThatAllPartsHaveFinishedCounts(t *testing.T) {
	b := &backlog{spans: orders(20, 60), ranges: orders(21, 60)}
	for _, test := range []struct {
		parts []rangefile.Ranges
		want  rangefile.Ranges
	}{
		{[]rangefile.Ranges{nil, orders(21, 60)}, nil},
		{[]rangefile.Ranges{orders(40, 60), orders(30, 35, 50, 60)}, orders(20, 30)},
		{[]rangefile.Ranges{nil, nil}, orders(20, 60)},
	} {
		if got := (&plan{backlog: b, parts: test.parts}).finishedSpans(); !slices.Equal(got, test.want) {
			t.Errorf("with %v left: got %v, want %v", test.parts, got, test.want)
		}
	}
}

func TestGroupThatMovesMeanwhileHasItsCopiesKilled(t *testing.T) {
	for offset, wantsSeek := range map[int64]bool{25: true, 10: false} {
		addr, admin := keyedKafka(t, 20, 5)
		launcher := startLauncher(t, groupArgs(addr, `trap "echo drained" TERM; echo ready; /bin/sleep 600 & wait`))
		launcher.await("ready")
		moveBilling(t, admin, offset)

		out := launcher.expect(1, "the copies were killed", "was not moved")
		cmdtest.AssertLacks(t, out, "drained")
		if strings.Contains(out, "groups seek billing --topic orders:0 --to 20 --bootstrap "+addr) != wantsSeek {
			t.Errorf("at offset %d, want a seek back: %v:\n%s", offset, wantsSeek, out)
		}
		expectOffset(t, admin, offset)
	}
}

func deleteUpTo(t *testing.T, admin *kadm.Client, offset int64) {
	var upTo kadm.Offsets
	upTo.AddOffset("orders", 0, offset, -1)
	if _, err := admin.DeleteRecords(t.Context(), upTo); err != nil {
		t.Fatal(err)
	}
}

// The first part has read the offsets before they were deleted, and the second has not.
func TestOffsetsThatExpireBetweenTwoPartsAreNotFinished(t *testing.T) {
	addr, admin := keyedKafka(t, 20, 5)
	release := filepath.Join(t.TempDir(), "release")
	script := fmt.Sprintf(`[ $OFFSET_SIDECAR_WORKER = 0 ] || until [ -e %s ]; do /bin/sleep 0.1; done; %s`, release, plain)
	launcher := startLauncher(t, groupArgs(addr, script, "--workers", "2"))
	launcher.await("Part 0 is done")
	deleteUpTo(t, admin, 30)
	if err := os.WriteFile(release, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	launcher.expect(1, "--leave-out=orders:0:20-29")
	expectOffset(t, admin, 20)

	expectRun(t, groupArgs(addr, plain), 1, "have expired", "--leave-out=orders:0:20-29")
	expectProcessed(t, expectRun(t, groupArgs(addr, plain, "--leave-out=orders:0:20-29"), 0), orders(30, 40))
	expectOffset(t, admin, 40)
}

func TestPartitionWithoutAnOffsetIsRefusedUnlessOthersAreSelected(t *testing.T) {
	addr, admin := keyedKafka(t, 5, 5)
	if _, err := admin.CreatePartitions(t.Context(), 1, "orders"); err != nil {
		t.Fatal(err)
	}
	producer := cmdtest.Client(t, addr, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err := producer.ProduceSync(t.Context(), &kgo.Record{Topic: "orders", Partition: 1}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	expectRun(t, groupArgs(addr, plain), 1, "no offset in orders-1", "seek billing --topic orders:1 --to earliest")
	expectRun(t, groupArgs(addr, plain, "--topic", "orders:2"), 1, "no partition 2")
	expectRun(t, scriptArgs("--group=biling", addr, plain, "--by-key"), 1, "biling has no offsets")
	expectProcessed(t, expectRun(t, groupArgs(addr, plain, "--topic", "orders:0"), 0), orders(20, 25))
}

// The file also has an earlier incident, and production has processed the offsets between the two.
func TestFileFromASeekIsRefusedWithTheSeekThatMakesItUsable(t *testing.T) {
	addr, admin := keyedKafka(t, 20, 3)
	moveBilling(t, admin, 40)
	file := rangefile.File{Group: "billing", Origin: rangefile.FromSeek, Ranges: orders(22, 25, 30, 40)}
	args := scriptArgs(cmdtest.File(t, "gap.json", string(file.Encode())), addr, plain, "--by-key", "--assume-paused")
	expectProcessed(t, expectRun(t, args, 1, "would skip them", "groups seek billing --topic orders:0 --to 22 --bootstrap"), nil)

	moveBilling(t, admin, 21)
	cmdtest.AssertLacks(t, expectRun(t, args, 1, "is at offset 21", "--group billing"), "groups seek")

	moveBilling(t, admin, 22)
	expectProcessed(t, expectRun(t, args, 0), orders(22, 40))
}

// The first application's child is the last process to have the lock, as after its launcher was killed.
func TestLauncherByKeyWaitsForTheApplicationsOfTheLastOne(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux lets children inherit the lock")
	}
	addr, _ := keyedKafka(t, 5, 5)
	release := filepath.Join(t.TempDir(), "release")
	if err := syscall.Mkfifo(release, 0o600); err != nil {
		t.Fatal(err)
	}
	args := groupArgs(addr, fmt.Sprintf(`set -m; cat %s >/dev/null 2>&1 & exit 1`, release), "--retries", "0")
	args[slices.Index(args, "/bin/sh")] = "/bin/bash"
	expectRun(t, args, 1, "before it joined")

	launcher := startLauncher(t, groupArgs(addr, plain))
	launcher.await("another backfill by key")
	cmdtest.AssertLacks(t, launcher.out.String(), "Backfill of group")
	if err := os.WriteFile(release, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	launcher.expect(0)
}

func TestBackfillsOfOtherPartitionsDoNotWaitForEachOther(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	for partition := range int32(2) {
		lock, err := lockPartitions("billing", rangefile.Ranges{{Topic: "orders", Partition: partition}})
		if err != nil {
			t.Fatal(err)
		}
		defer lock.Close()
	}
}

func TestPlanByKeyNamesTheWorkersThatWouldHelp(t *testing.T) {
	const workers = 4
	sample := &keySample{
		records: 1200, offsets: 1200, byPart: []float64{300, 300, 300, 300},
		byPartition: map[group.Partition]float64{{Index: 0}: 400, {Index: 1}: 400, {Index: 2}: 400},
	}
	p := &plan{request: &request{}, parts: make([]rangefile.Ranges, workers), sample: sample}
	var out strings.Builder
	p.printKeySplit(&out, workers)
	if !strings.Contains(out.String(), "at least --workers 6.") {
		t.Errorf("for three equal partitions and four workers, got:\n%s", &out)
	}
}
