package backfill

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/syncbuf"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// keyedKafka adds the offsets from 20 on to startKafka's topic, with keys that repeat after so many. Group billing has no
// members, and is at the end.
func keyedKafka(t *testing.T, records, keys int) (addr string, admin *kadm.Client) {
	addr, admin = startKafka(t)
	var all []*kgo.Record
	for i := range records {
		all = append(all, &kgo.Record{Topic: "orders", Key: fmt.Append(nil, i%keys), Value: []byte("value")})
	}
	if err := cmdtest.Client(t, addr).ProduceSync(t.Context(), all...).FirstErr(); err != nil {
		t.Fatal(err)
	}
	moveBilling(t, admin, int64(20+records))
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

func TestBackfillByKeyKeepsOrderAcrossAGap(t *testing.T) {
	const keys = 7
	addr, _ := keyedKafka(t, 40, keys)
	path := writeRanges(t, orders(20, 30, 35, 60))
	args := scriptArgs(path, addr, `exec "$0" application`, "--by-key", "--workers", "2")
	out := expectRun(t, args, 0, "Done: 35 offsets", "delivered in order", "leaves out orders-0 offsets 30 to 34",
		"start the consumers of group billing")

	newest := map[int]int{}
	for _, offset := range processed(out) {
		if offset <= newest[offset%keys] || (offset >= 30 && offset < 35) {
			t.Errorf("offset %d is out of order, or not in the file", offset)
		}
		newest[offset%keys] = offset
	}
	if got := len(processed(out)); got != 35 {
		t.Errorf("%d records were processed, want 35", got)
	}
	expectRun(t, args, 0, "no records left", "If that run was not by key", "start the consumers")
}

func TestPlanByKeySaysWhatItGainsAndCosts(t *testing.T) {
	for keys, wants := range map[int][]string{
		2000: {"sample of 2,000 of the records", "Speed-up: at most 3.", "backlog 4 times", "in silence", "has no members"},
		1:    {"busiest part has 100%", "at most 1.0 times", "leave out --by-key"},
	} {
		addr, _ := keyedKafka(t, 2000, keys)
		args := []string{writeRanges(t, orders(20, 2020)), "--upstream", addr, "--by-key", "--workers", "4", "--allow-listener"}
		cmdtest.AssertLacks(t, expectRun(t, args, 0, append(wants, "add --execute")...), "Order is given up")
	}
}

func TestOnlyAssumePausedOverrulesTheCheckOfProduction(t *testing.T) {
	addr, admin := keyedKafka(t, 10, 3)
	moveBilling(t, admin, 20)
	path := writeRanges(t, orders(20, 30))
	const script = `exec "$0" application`

	out := expectRun(t, scriptArgs(path, addr, script, "--by-key", "--force"), 1,
		"is at offset 20 of orders-0", "stops at 30", "--assume-paused")
	cmdtest.AssertLacks(t, out, "got 2")
	cmdtest.AssertLacks(t, out, "groups resume")

	out = expectRun(t, scriptArgs(path, addr, script, "--by-key", "--assume-paused"), 0, "Overruled", "Nothing has checked")
	cmdtest.AssertLacks(t, out, "were delivered in order")
	expectRun(t, []string{path, "--upstream", addr, "--assume-paused"}, 2, "needs --by-key")
}

func TestFailureByKeyOffersTheSeekBackAndRecordsOnlyWhatAllPartsHaveDone(t *testing.T) {
	addr, _ := keyedKafka(t, 20, 5)
	path := writeRanges(t, orders(20, 40))
	flags := []string{"--by-key", "--workers", "2", "--retries", "0"}
	script := `[ $OFFSET_SIDECAR_WORKER = 0 ] && exec "$0" application`

	expectRun(t, scriptArgs(path, addr, script, flags...), 1, "Part 0 is done", "Not done: 1 of 2 parts, with 20 offsets",
		"Either repeat this command", "groups seek billing --topic orders:0 --to 20 --bootstrap "+addr+" --execute")
	if _, err := os.Stat(path + ".done"); err == nil {
		t.Error("offsets were recorded as done")
	}
}

func TestBackfillByKeyRepeatsWhatFollowsAnUnfinishedOffset(t *testing.T) {
	addr, admin := keyedKafka(t, 20, 5)
	topics, err := admin.ListTopics(t.Context(), "orders")
	if err != nil {
		t.Fatal(err)
	}
	done := orders(20, 25, 30, 40)
	for i := range done {
		done[i].TopicID = rangefile.TopicID(topics["orders"].ID)
	}
	path := writeRanges(t, orders(20, 40))
	if err := rangefile.Write(path+".done", rangefile.File{Group: "billing", Note: rangefile.DoneNote, Ranges: done}); err != nil {
		t.Fatal(err)
	}

	out := expectRun(t, scriptArgs(path, addr, `exec "$0" application`, "--by-key"), 0, "earlier run: 5 of 20", "Done: 15 offsets")
	if got := processed(out); len(got) != 15 || got[0] != 25 {
		t.Errorf("got %v, want the offsets from 25 on", got)
	}
}

// A new 'seek --save' would leave the file's offsets behind.
func TestRefusalOfAGroupThatIsPastTheFileOffersTheSeekBack(t *testing.T) {
	addr, _ := keyedKafka(t, 20, 3)
	args := []string{writeRanges(t, orders(22, 30)), "--upstream", addr, "--by-key", "--allow-listener"}
	out := expectRun(t, args, 0, "is at offset 40 of orders-0", "groups seek billing --topic orders:0 --to 22 --bootstrap")
	cmdtest.AssertLacks(t, out, "--save")
}

func TestEmptyFileByKeySaysNothingAboutTheGroup(t *testing.T) {
	addr, _ := startKafka(t)
	out := expectRun(t, scriptArgs(writeRanges(t, nil), addr, ":", "--by-key"), 0, "no records left")
	cmdtest.AssertLacks(t, out, "resume")
}

// The first application is the last process to have the lock, as after its launcher was killed.
func TestLauncherByKeyWaitsForTheApplicationsOfTheLastOne(t *testing.T) {
	addr, _ := keyedKafka(t, 5, 5)
	path := writeRanges(t, orders(20, 25))
	lock := path + ".done.lock"
	release := filepath.Join(t.TempDir(), "release")
	if err := syscall.Mkfifo(release, 0o600); err != nil {
		t.Fatal(err)
	}
	script := fmt.Sprintf(`ln %[1]s %[1]s.kept; set -m; cat %[2]s >/dev/null 2>&1 & exit 1`, lock, release)
	args := scriptArgs(path, addr, script, "--by-key", "--retries", "0")
	args[slices.Index(args, "/bin/sh")] = "/bin/bash"
	expectRun(t, args, 1, "before it joined")
	if err := os.Rename(lock+".kept", lock); err != nil {
		t.Fatal(err)
	}

	var out syncbuf.Buffer
	code := make(chan int)
	go func() {
		args := scriptArgs(path, addr, `exec "$0" application`, "--by-key")
		code <- program(&out, nil).Run(append([]string{"offset-sidecar", "backfill"}, args...))
	}()
	wait.For(t, "the second launcher waits", func() bool { return strings.Contains(out.String(), "Waiting up to") })
	cmdtest.AssertLacks(t, out.String(), "Backfill of group")
	if err := os.WriteFile(release, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if got := <-code; got != 0 {
		t.Errorf("exit code %d:\n%s", got, out.String())
	}
}
