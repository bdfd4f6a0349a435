//go:build linux

package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/hashicorp/raft"

	"github.com/offset-sidecar/offset-sidecar/internal/tier"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/replicate/store/badgerdb"
)

// A child process writes to a store. The parent stops it at a random moment, copies its files as a crash would leave
// them, and lets it continue. The copy must open with every write that was acknowledged to the child. To simulate a
// power loss, random pages of the unsynced data are zeroed as well. STORE_CRASHES sets the number of rounds.
const (
	crashDir      = "STORE_CRASH_DIR"
	crashProgress = "STORE_CRASH_PROGRESS"
	crashMinFree  = "STORE_CRASH_MIN_FREE" // Options.MinFree; empty disables the check
	crashRounds   = "STORE_CRASHES"
	crashParts    = 5
	crashKeys     = 97
)

func TestMain(m *testing.M) {
	if dir := os.Getenv(crashDir); dir != "" {
		fmt.Fprintln(os.Stderr, crashChild(dir, os.Getenv(crashProgress)))
		os.Exit(1)
	}
	os.Exit(m.Run())
}

// ackedState is the last log index and vote that the store acknowledged to the child.
type ackedState struct{ last, vote uint64 }

func (p ackedState) write(f *os.File) error {
	b := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, p.last), p.vote)
	_, err := f.WriteAt(b, 0)
	return err
}

func readAcked(progress string) (p ackedState) {
	if b, err := os.ReadFile(progress); err == nil && len(b) == 16 {
		p = ackedState{binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:])}
	}
	return p
}

func crashEntry(index uint64) *raft.Log {
	size := int(index * 7919 % 6000)
	if index%50 == 0 {
		size = 400 << 10
	}
	return &raft.Log{Index: index, Term: 1, Data: slices.Repeat([]byte{byte(index)}, size)}
}

func crashApply(s *Store, index uint64) error {
	value := strings.Repeat(fmt.Sprintf("%08d", index), 20)
	return s.Append(index, 1, 1, index+1, time.Now(), []Record{
		rec(int32(index%crashParts), fmt.Sprint("k", index%crashKeys), value),
		rec(-1, fmt.Sprint("s", index%crashKeys), value),
	})
}

// stopIdleCompactors stops badger's compactors at once, unless they have work.
func (s *Store) stopIdleCompactors() {
	for range badgerdb.IdleChecks + 1 {
		s.checkDBCompactors()
	}
}

// crashChild uses the store as raft does, until it is killed or gets an error.
func crashChild(dir, progress string) error {
	out, err := os.Create(progress)
	if err != nil {
		return err
	}
	minFree, _ := strconv.ParseInt(os.Getenv(crashMinFree), 10, 64)
	s, err := Open(Options{Dir: dir, Fsync: true, MinFree: minFree, OnFatal: func(err error) { panic(err) }})
	if err != nil {
		return err
	}
	var p ackedState
	for step := uint64(1); err == nil; step++ {
		s.stopIdleCompactors()
		var logs []*raft.Log
		for range 1 + rand.IntN(40) {
			logs = append(logs, crashEntry(p.last+1+uint64(len(logs))))
		}
		if err = s.RaftLog().StoreLogs(logs); errors.Is(err, ErrNoSpace) {
			err = nil // flushes and compactions may still run
			time.Sleep(time.Millisecond)
			continue
		} else if err != nil {
			break
		}
		if err = s.openJournal(); err != nil {
			break
		}
		applied := p.last
		p.last += uint64(len(logs))
		err = p.write(out)
		if rand.IntN(10) == 0 && err == nil { // truncate some of the new entries
			to := p.last
			p.last = applied + rand.Uint64N(to-applied) + 1
			err = errors.Join(p.write(out), s.RaftLog().DeleteRange(p.last+1, to))
		}
		for index := applied + 1; index <= p.last && err == nil; index++ {
			err = crashApply(s, index)
		}
		switch rand.IntN(30) {
		case 0:
			go s.Compact()
		case 1, 2:
			err = errors.Join(err, s.Flush(wholeTail))
			s.mu.Lock()
			flushed := s.flushed.Index
			s.mu.Unlock()
			if first, _ := s.RaftLog().bounds(); flushed > first+100 {
				err = errors.Join(err, s.RaftLog().DeleteRange(first, flushed-50))
			}
		case 3, 4:
			if err = errors.Join(err, s.Stable().SetUint64([]byte("LastVoteTerm"), step)); err == nil {
				p.vote = step
				err = p.write(out)
			}
		}
	}
	return err
}

func TestWhatAKillLeavesOpensWithAllAcknowledgedWrites(t *testing.T) {
	rounds := tier.Size(1, 3, 10)
	if v := os.Getenv(crashRounds); v != "" {
		rounds, _ = strconv.Atoi(v)
	}
	dir, progress := t.TempDir(), filepath.Join(t.TempDir(), "progress")
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), crashDir+"="+dir, crashProgress+"="+progress)
	cmd.Stderr = os.Stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	torn := 0
	for round := range rounds {
		if err := syscall.Kill(cmd.Process.Pid, syscall.SIGCONT); err != nil {
			t.Fatal(err)
		}
		// The sleep picks a random moment; it does not wait for a condition.
		time.Sleep(time.Duration(rand.IntN(150)) * time.Millisecond)
		image := t.TempDir()
		p := freeze(t, cmd.Process.Pid, dir, progress, image)
		cut := t.TempDir()
		copySparse(t, image, cut)
		if err := crashCheck(image, p); err != nil {
			t.Fatalf("round %d, killed: %v", round, err)
		}
		if tear(t, cut, p) {
			torn++
		}
		if err := crashCheck(cut, p); err != nil {
			t.Fatalf("round %d, power cut: %v", round, err)
		}
		if err := errors.Join(os.RemoveAll(image), os.RemoveAll(cut)); err != nil {
			t.Fatal(err)
		}
		if round == rounds-1 {
			t.Logf("%d entries acknowledged; %d images were torn", p.last, torn)
		}
	}
}

// freeze stops the process and copies its directory.
func freeze(t *testing.T, pid int, dir, progress, image string) ackedState {
	t.Helper()
	if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	wait.For(t, "a stopped child", func() bool { return allStopped(pid) })
	copySparse(t, dir, image)
	return readAcked(progress)
}

// allStopped reports whether every thread of the process has stopped. A thread in a system call stops only when the
// call returns.
func allStopped(pid int) bool {
	threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid))
	for _, name := range threads {
		b, rerr := os.ReadFile(name)
		_, state, _ := strings.Cut(string(b), ") ")
		if rerr != nil || !strings.HasPrefix(state, "T") {
			return false
		}
	}
	return err == nil && len(threads) > 0
}

// crashCheck opens a copied directory and checks that it has everything in p.
func crashCheck(dir string, p ackedState) error {
	s, err := Open(Options{Dir: dir, Fsync: false})
	if err != nil {
		return err
	}
	defer s.Close()
	first, last := s.RaftLog().bounds()
	if last < p.last {
		return fmt.Errorf("raft's log ends at %d, acknowledged %d", last, p.last)
	}
	if vote, err := s.Stable().GetUint64([]byte("LastVoteTerm")); err != nil || vote < p.vote {
		return fmt.Errorf("vote %d, acknowledged %d: %w", vote, p.vote, err)
	}
	for index := max(first, 1); index <= last; index++ {
		var e raft.Log
		if err := s.RaftLog().GetLog(index, &e); err != nil || string(e.Data) != string(crashEntry(index).Data) {
			return fmt.Errorf("entry %d: %w", index, err)
		}
		if index > s.State().Index {
			if err := crashApply(s, index); err != nil {
				return err
			}
		}
	}
	newest := map[string]uint64{}
	for index := last; index > 0 && len(newest) < 2*crashKeys*crashParts; index-- {
		for _, key := range []string{fmt.Sprintf("%d/k%d", index%crashParts, index%crashKeys), fmt.Sprintf("-1/s%d", index%crashKeys)} {
			newest[key] = max(newest[key], index)
		}
	}
	err = s.Latest(func(r Record) error {
		key := fmt.Sprintf("%d/%s", r.Partition, r.Key)
		if got := string(r.Value[:8]); newest[key] != 0 && got != fmt.Sprintf("%08d", newest[key]) {
			return fmt.Errorf("%s is %s, want %d", key, got, newest[key])
		}
		delete(newest, key)
		return nil
	})
	for key, index := range newest {
		if index > 0 && err == nil && index+uint64(2*crashKeys*crashParts) > last {
			err = fmt.Errorf("%s is missing, want %d", key, index)
		}
	}
	for partition := range int32(crashParts) {
		rerr := s.Read(partition, 0, func(r Stored) bool {
			// Entry i has one record in partition i % crashParts.
			if want := (int64(r.Index) - 1) / crashParts; partition == 0 && r.Offset != int64(r.Index)/crashParts-1 ||
				partition != 0 && r.Offset != want {
				err = fmt.Errorf("partition %d: entry %d has offset %d", partition, r.Index, r.Offset)
			}
			return err == nil
		})
		err = errors.Join(err, rerr)
	}
	return err
}

// tear zeroes random pages of the data that was written after the last acknowledged write. It reports whether there was
// any such data.
func tear(t *testing.T, dir string, p ackedState) bool {
	t.Helper()
	w, err := openWatermark(filepath.Join(dir, watermarkName))
	if err != nil {
		t.Fatal(err)
	}
	version, acked := w.version, max(w.index, p.last)
	w.close()
	torn := false
	logs, _ := filepath.Glob(filepath.Join(dir, databaseName, "*"+badgerdb.WALSuffix))
	if len(logs) > 0 {
		torn = tearFile(t, slices.Max(logs), func(b []byte) int { return ackedWALEnd(b, version, p.last) })
	}
	journals, _ := filepath.Glob(filepath.Join(dir, journalName, "*"))
	for _, name := range journals {
		if tearFile(t, name, func(b []byte) int { return ackedJournalEnd(b, acked) }) {
			torn = true
		}
	}
	return torn
}

// tearFile zeroes random pages after the offset that ackedEnd returns.
func tearFile(t *testing.T, name string, ackedEnd func([]byte) int) bool {
	t.Helper()
	b, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	from, end := ackedEnd(b), len(b)
	for end > from && b[end-1] == 0 {
		end--
	}
	if end <= from {
		return false
	}
	for at := from; at < end; at = at&^4095 + 4096 {
		if rand.IntN(2) == 0 {
			clear(b[at:min(at&^4095+4096, end)])
		}
	}
	if err := os.WriteFile(name, b, 0o600); err != nil {
		t.Fatal(err)
	}
	return true
}

// ackedJournalEnd returns the offset after the last acknowledged entry in a journal file, or 0 if the file has none.
func ackedJournalEnd(b []byte, last uint64) int {
	if len(b) < journalHeaderBytes {
		return len(b)
	}
	f := scanJournal(b, binary.BigEndian.Uint64(b[8:]))
	switch {
	case len(f.entryEnds) == 0 || f.firstIndex > last:
		return 0
	case f.nextIndex() <= last+1:
		return int(f.endOffset())
	}
	return int(f.offsetOf(last + 1))
}

// ackedWALEnd returns the offset after the last transaction that is known to be synced, because the watermark covers
// its version or it holds the last acknowledged entry.
func ackedWALEnd(b []byte, version, last uint64) int {
	end, at, holds := min(badgerdb.LogHeaderBytes, len(b)), badgerdb.LogHeaderBytes, false
	for at < len(b) {
		e, n := badgerdb.ReadWALEntry(b[at:])
		if n == 0 {
			break
		}
		at += n
		if key := e.Key[:max(len(e.Key)-8, 0)]; len(key) == 10 && key[0] == rangeRaftLog && raftLogIndex(key) == last {
			holds = true
		}
		if e.EndsTxn() {
			if holds || e.Version() <= version {
				end = at
			}
			holds = false
		}
	}
	return end
}

// The watermark must cover a transaction that started before another one but committed after it. Otherwise the crash
// tests could tear it, and Open would not notice the loss.
func TestWatermarkCoversOverlappingTransactions(t *testing.T) {
	s := openTest(t, t.TempDir())
	err := s.update(func(txn *badger.Txn) error {
		return errors.Join(s.Stable().SetUint64([]byte("LastVoteTerm"), 1), txn.Set(localKey("overtaken"), []byte("1")))
	})
	if err := errors.Join(err, s.raftLog.raiseWatermark()); err != nil {
		t.Fatal(err)
	}
	s.raftLog.mu.Lock()
	defer s.raftLog.mu.Unlock()
	if named, newest := s.dir.watermark.version, s.db.MaxVersion(); named != newest {
		t.Errorf("watermark has version %d, want %d", named, newest)
	}
}
