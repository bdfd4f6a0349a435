//go:build !race || full

package store

// These tests open one damaged directory after another, which is too slow under the race detector.

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/testseed"
	"github.com/offset-sidecar/offset-sidecar/internal/tier"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/replicate/store/badgerdb"
)

func TestDamagedFilesNeverCauseSilentLoss(t *testing.T) {
	dir := t.TempDir()
	r := openTest(t, dir)
	want := populate(t, r)
	images := map[string]string{"killed": t.TempDir(), "killed early": t.TempDir(), "closed": t.TempDir(), "closed early": t.TempDir()}
	copySparse(t, dir, images["killed"])
	copySparse(t, dir, images["killed early"])
	r.close()
	copySparse(t, dir, images["closed"])
	copySparse(t, dir, images["closed early"])
	// The watermark records a MANIFEST change only after a second or two.
	clearManifestMark(t, images["killed early"])
	clearManifestMark(t, images["closed early"])
	for seed := range testseed.Each(t, 7, 1) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		for _, moment := range slices.Sorted(maps.Keys(images)) {
			files := listFiles(t, images[moment])
			if strings.HasSuffix(moment, "early") {
				files = []string{manifestPath}
			}
			t.Run(fmt.Sprintf("seed %d, %s", seed, moment), func(t *testing.T) {
				damageEach(t, images[moment], files, want, rnd)
			})
		}
	}
}

// damageEach applies each corruption to each file.
func damageEach(t *testing.T, image string, files []string, want *expectedState, rnd *rand.Rand) {
	if err := damageOnce(t, image, want, "", nil, rnd); err != nil {
		t.Fatalf("undamaged: %v", err)
	}
	rounds := 1
	if os.Getenv("STORE_DAMAGES") != "" {
		rounds = 60
	}
	selected := tier.Sampler(41, 7)
	opened, refused := 0, 0
	for _, name := range files {
		for _, kind := range slices.Sorted(maps.Keys(corruptions)) {
			if !selected() {
				continue
			}
			for range rounds {
				err := damageOnce(t, image, want, name, corruptions[kind], rnd)
				switch {
				case err == nil:
					opened++
				case errors.Is(err, errRefused):
					refused++
					if slices.Contains(recreatedFiles, filepath.Base(name)) || strings.HasSuffix(name, badgerdb.ValueLogSuffix) {
						t.Errorf("%s %s: Open failed although the file holds no data: %v", name, kind, err)
					}
				default:
					t.Errorf("%s %s: %v", name, kind, err)
				}
			}
		}
	}
	t.Logf("%d opened with everything, %d refused", opened, refused)
}

// Badger crashes while it appends the MANIFEST record of a flush or a compaction. The store must open with all data as
// long as the replaced files exist. Once they are gone the record must have been synced, so a torn one is damage.
func TestTornManifestOpensUnlessReplacedFilesAreGone(t *testing.T) {
	dir := t.TempDir()
	r := openTest(t, dir)
	want := populate(t, r)
	before, flushed, many, compacted := t.TempDir(), t.TempDir(), t.TempDir(), t.TempDir()
	copySparse(t, dir, before)
	r.close() // flushes the memtable
	copySparse(t, dir, flushed)
	for n := countTables(t, dir); n < badgerdb.LevelZeroTables; n = countTables(t, dir) {
		r.open()
		if err := r.Local().Put("table", []byte{byte(n)}); err != nil {
			t.Fatal(err)
		}
		r.close()
	}
	copySparse(t, dir, many)
	r.open()
	wait.For(t, "a compaction", func() bool {
		named := len(r.db.Tables()) // badger updates the MANIFEST first
		return named < badgerdb.LevelZeroTables && named == countTables(t, dir)
	})
	copySparse(t, dir, compacted)
	const manifestHead = 8 // length and checksum of a record
	selected := tier.Sampler(10, 5)
	for _, step := range []struct{ what, from, to string }{{"flush", before, flushed}, {"compaction", many, compacted}} {
		old, err := os.ReadFile(filepath.Join(step.from, manifestPath))
		if err != nil {
			t.Fatal(err)
		}
		whole, err := os.ReadFile(filepath.Join(step.to, manifestPath))
		if err != nil || len(whole) <= len(old) || !bytes.HasPrefix(whole, old) {
			t.Fatalf("%s: %d bytes after %d: %v", step.what, len(whole), len(old), err)
		}
		clearManifestMark(t, step.from)
		clearManifestMark(t, step.to)
		crashed := t.TempDir() // has both the old and the new files
		copySparse(t, step.to, crashed)
		copySparse(t, step.from, crashed)
		for _, at := range []int{len(old), len(old) + 3, len(old) + manifestHead, len(old) + manifestHead + 1, len(whole) - 1, len(whole)} {
			if !selected() {
				continue
			}
			torn := append(bytes.Clone(whole[:at]), make([]byte, len(whole)-at)...)
			for name, manifest := range map[string][]byte{"cut": whole[:at], "zeroes": torn} {
				put := func([]byte, int, *rand.Rand) []byte { return manifest }
				if err := damageOnce(t, crashed, want, manifestPath, put, nil); err != nil {
					t.Fatalf("%s, %s at %d of %d: %v", step.what, name, at, len(whole), err)
				}
				err := damageOnce(t, step.to, want, manifestPath, put, nil)
				if lost := !bytes.Equal(manifest, whole); lost != errors.Is(err, errRefused) {
					t.Fatalf("%s, replaced files deleted, %s at %d of %d: %v", step.what, name, at, len(whole), err)
				}
			}
		}
	}
}

// After a crash at any step of a restore, the store opens in either its old state or the snapshot's.
func TestRestoreKilledAtAnyStepIsAtomic(t *testing.T) {
	a := openPopulated(t, "")
	for i := range 1500 { // several frames
		a.apply(rec(int32(i%7), fmt.Sprint("large", i), strings.Repeat("x", 1500)))
	}
	meta, stream := snapshotOf(t, a, a.State().Index)
	after := a.latest()
	delete(after, "0/too late")
	for name, last := range map[string]uint64{"a log below it": 20, "a log above it": meta.Index + 10} {
		b := openTest(t, t.TempDir())
		b.mustStore(entries(1, 1, last, 10))
		b.apply(rec(7, "old", "1"))
		b.flushAll()
		before := b.latest()
		var images []string
		var points []string
		steps, selected := 0, tier.Sampler(20, 4)
		b.opt.testHook = func(point string) {
			if steps++; !selected() && point != "done" {
				return
			}
			dir := t.TempDir()
			copySparse(t, b.opt.Dir, dir)
			images, points = append(images, dir), append(points, point)
		}
		b.reopen()
		if err := install(t, b, meta, stream); err != nil {
			t.Fatal(err)
		}
		b.opt.testHook("done")
		if steps < 7 {
			t.Fatalf("only %d steps, including %q", steps, points)
		}
		for i, dir := range images {
			c := openTest(t, dir)
			want, index := after, meta.Index
			if s := c.State(); s.Index != meta.Index {
				want, index = before, 1
			}
			if got := c.latest(); !maps.Equal(got, want) || c.State().Index != index || points[i] == "done" && index == 1 {
				t.Fatalf("%s, %s: applied %d, %d keys", name, points[i], c.State().Index, len(got))
			}
			if _, end := c.RaftLog().bounds(); end != 0 && end != last {
				t.Fatalf("%s, %s: raft's log ends at %d", name, points[i], end)
			}
			next := max(last, meta.Index) + 1
			if last < meta.Index && index == meta.Index {
				next = meta.Index + 1
			} else if index == 1 {
				next = last + 1
			}
			c.mustStore(entries(2, next, next, 10)) // raft can append again
			c.reopen()
		}
	}
}

// Raft deletes a suffix that conflicts with a new leader's log, and the process crashes at each step of that.
func TestCrashDuringSuffixDeletionIsNotDamage(t *testing.T) {
	dir := t.TempDir()
	r := openTest(t, dir)
	r.mustStore(entries(1, 1, 3000, 10))
	for to := uint64(3000); to > 1; {
		from := to - min(to-1, 700)
		if err := r.RaftLog().lowerWatermark(from - 1); err != nil { // crash before the deletion
			t.Fatal(err)
		}
		for range 2 {
			image := t.TempDir()
			copySparse(t, dir, image)
			c := openTest(t, image)
			if _, last := c.RaftLog().bounds(); last != to && last != from-1 {
				t.Fatal(last)
			}
			c.close()
			if err := r.RaftLog().DeleteRange(from, to); err != nil {
				t.Fatal(err)
			}
		}
		r.mustStore(entries(to, from, from, 10)) // in a new term
		to = from
	}
}
