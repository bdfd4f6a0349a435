package group

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/testseed"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// oneTopic is a cluster with the topic t.
type oneTopic struct {
	id         [16]byte
	partitions int32
}

func (c *oneTopic) Topic(string) ([16]byte, int32, bool) { return c.id, c.partitions, true }
func (c *oneTopic) Watch(string) ([16]byte, int32, bool) { return c.id, c.partitions, true }
func (c *oneTopic) TopicName(id [16]byte) (string, bool) { return "t", id == c.id }
func (*oneTopic) Matching(string) ([]string, bool)       { return nil, true }
func (*oneTopic) Racks(string) [][]string                { return nil }
func (*oneTopic) Fresh(string, time.Duration) bool       { return true }
func (*oneTopic) IsHidden(string, [16]byte) bool         { return false }

// commit commits an offset in every partition, for a member or, without one, as a tool does. It returns the number of
// spans records that this has written.
func (w *releaseWorld) commit(member string, offset int64) (written int) {
	w.t.Helper()
	topic := kmsg.OffsetCommitRequestTopic{Topic: "t"}
	for p := range w.topic.partitions {
		topic.Partitions = append(topic.Partitions, kmsg.OffsetCommitRequestTopicPartition{Partition: p, Offset: offset})
	}
	req := &kmsg.OffsetCommitRequest{
		Version: 9, Group: "g", MemberID: member, Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{topic},
	}
	if member != "" {
		req.Generation = w.epochs[member]
	}

	effects := w.state.Step(w.now, Input{Call: 1, Request: req, Client: Client{ID: member, Via: member}, Topics: w.topic})
	if code := effects.Replies[0].Response.(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode; code != 0 {
		w.t.Fatalf("the commit of %q got error %d", member, code)
	}
	for i, r := range effects.Records {
		if k, _ := parseKey(r.Key); k.keyType == keySpans {
			if i != written {
				w.t.Error("a record precedes the spans, so a failover could keep an offset without them")
			}
			written++
		}
	}
	return written
}

// run has a release read alone, and commit these offsets.
func (w *releaseWorld) run(revision string, offsets ...int64) {
	w.t.Helper()
	w.join(revision, revision)
	for _, offset := range offsets {
		w.commit(revision, offset)
	}
	w.leave(revision)
}

// expectWork checks each release's work in the first partition.
func (w *releaseWorld) expectWork(want ...string) {
	w.t.Helper()
	releases, work := w.state.SnapshotReleases("g").Decode()
	var got []string
	for _, r := range releases {
		text := r.Name
		if all := work[r.ReleaseID]; len(all) > 0 {
			text += describeWork(all[0])
		}
		if !r.Complete {
			text += " incomplete"
		}
		got = append(got, text)
	}
	if !slices.Equal(got, want) {
		w.t.Errorf("the work is %q, want %q", got, want)
	}
}

func describeWork(w Work) (text string) {
	if w.FromStartOfLog {
		text += " start"
	}
	for _, r := range w.Committed {
		text += fmt.Sprintf(" %d-%d", r[0], r[1])
	}
	for _, r := range w.Skipped {
		text += strings.Replace(fmt.Sprintf(" (%d-%d)", r[0], r[1]), fmt.Sprint(int64(EndOfLog)), "end", 1)
	}
	if w.NeverCommitted {
		text += " uncommitted"
	}
	if w.Beginning != nil {
		text += fmt.Sprint(" from ", *w.Beginning)
	}
	return text
}

func TestSpansSeparateReleasesAcrossRollbacksAndFailovers(t *testing.T) {
	w := newReleaseWorld(t)
	w.run("good", 10, 20)
	w.join("b", "bad")
	w.commit("b", 25)
	w.failOver()
	w.heartbeat("b")
	w.commit("b", 30)
	w.expectWork("good start 10-20", "bad 20-30")

	w.leave("b")
	w.run("good", 40)
	w.run("bad", 45)
	w.expectWork("good start 10-20 30-40", "bad 20-30 40-45")
}

func TestOnlyANewWriterOrARewindWritesSpans(t *testing.T) {
	w := newReleaseWorld(t)
	w.run("good", 10)
	w.join("b", "bad")
	if written := w.commit("b", 20) + w.commit("b", 20) + w.commit("b", 30); written > 0 {
		t.Errorf("progress has written %d records", written)
	}
	w.failOver()
	w.heartbeat("b")
	if written := w.commit("b", 40); written > 0 {
		t.Errorf("a commit after a failover has written %d records", written)
	}

	w.commit("b", 5)
	w.leave("b")
	w.expectWork("good start 10-10", "bad 5-40")

	w.commit("", 50)
	if written := w.commit("", 60) + w.commit("", 70); written > 0 {
		t.Errorf("the progress of an assign() consumer has written %d records", written)
	}
}

func TestSkipWidensTheSpansBeforeIt(t *testing.T) {
	w := newReleaseWorld(t)
	w.run("good", 10, 20)
	w.run("bad") // it may have processed records, but has committed none
	w.run("good", 22)
	w.commit("", 50)
	w.run("fix", 60)
	w.expectWork("good start 10-22 (22-50)", "bad (22-50)", "fix 50-60")

	w.commit("", 15)
	w.run("fix", 30)
	w.state.Edit(w.now, func(Editor) { w.state.deleteOffset(w.state.groups["g"], appendOffsetKey(nil, "g", "t", 0)) })
	w.expectWork("good start 10-22 (22-end)", "bad (22-end)", "fix 15-30 50-60 (30-end)")
}

func TestLateCommitDoesNotShortenTheOwnersSpan(t *testing.T) {
	w := newReleaseWorld(t)
	w.run("good", 10)
	w.join("b", "bad")
	w.join("g", "good") // without a partition
	w.commit("g", 15)
	w.commit("b", 30)
	w.expectWork("good start 10-15", "bad 10-30")
}

func TestStartOffsetIsWhereAReleaseBegins(t *testing.T) {
	w := newReleaseWorld(t)
	w.run("crashes")
	w.join("a", "v1")
	w.state.Edit(w.now, func(e Editor) { e.StartAt("g", Partition{"t", 0}, 100, w.topic) })
	w.commit("a", 110)
	w.expectWork("crashes uncommitted", "v1 100-110")
}

func TestRecreatedTopicHasNoneOfTheOldSpans(t *testing.T) {
	w := newReleaseWorld(t)
	w.run("old", 10)
	w.join("a", "new")
	w.commit("a", 20)
	w.commit("a", 21)
	w.topic.id[0]++
	w.commit("a", 30)
	w.expectWork("old", "new start 30-30")
}

func TestReleasesAreIncompleteAfterCommitsThatTheSidecarsDidNotSee(t *testing.T) {
	imported := func(offset int64) func(*releaseWorld) {
		return func(w *releaseWorld) {
			w.state.Edit(w.now, func(e Editor) { e.Import("g", Offset{Partition: Partition{"t", 0}, Offset: offset}) })
		}
	}
	for name, test := range map[string]struct {
		happen func(*releaseWorld)
		want   string
	}{
		"an import that changes nothing": {imported(20), "v1 start 10-20"},
		"commits in Kafka":               {imported(25), "v1 start 10-20 incomplete"},
		"an active 0.9.0": {func(w *releaseWorld) {
			value := strings.ReplaceAll(string(w.state.Lookup(ReleasesRecord, "g")), `,"complete":true`, "")
			w.state.Apply(Record{Key: ReleasesRecord.key("g"), Value: []byte(value)})
		}, "v1 start 10-20 incomplete"},
		"a commit before gossip has named the revision": {func(w *releaseWorld) {
			w.send("unknown", joinEpoch)
			w.commit("unknown", 20)
			w.leave("unknown")
		}, "v1 start 10-20 incomplete"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newReleaseWorld(t)
			w.run("v1", 10, 20)
			test.happen(w)
			w.commit("", 20)
			w.run("v2", 30)
			w.expectWork(test.want, "v2 20-30")
		})
	}
}

func TestSpansStayBoundedAndLackNothingInACrashLoop(t *testing.T) {
	for name, revisionOf := range map[string]func(int) string{
		"two releases":   func(i int) string { return fmt.Sprint("r", i%2) },
		"ever new names": func(i int) string { return fmt.Sprint("r", i) },
	} {
		t.Run(name, func(t *testing.T) {
			w := newReleaseWorld(t)
			w.topic.partitions = 2 * partitionsPerRecord
			const runs = 100
			for i := range runs {
				w.at(i)
				w.run(revisionOf(i), int64(1e12+1000*i))
			}

			for _, value := range w.state.spans["g"] {
				if perPartition := len(value) / partitionsPerRecord; perPartition > 400 {
					t.Errorf("a partition takes %d bytes", perPartition)
				}
			}

			releases, work := w.state.SnapshotReleases("g").Decode()
			for i := 1; i < runs; i++ {
				hasRun := func(r Release) bool {
					return (r.Name == revisionOf(i) || r.IncludesOthers) && covers(work[r.ReleaseID][0], int64(1e12+1000*i-1))
				}
				if !slices.ContainsFunc(releases, hasRun) {
					t.Fatalf("no release has the records of run %d", i)
				}
			}
		})
	}
}

func TestSpansExpireWithTheirReleaseOrGroup(t *testing.T) {
	w := newReleaseWorld(t)
	w.run("old", 10)
	w.join("a", "new")
	w.commit("a", 20)
	w.now = w.now.Add(keepEventsFor + time.Hour)
	w.heartbeat("a")
	w.leave("a")
	if spans := decodeSpans(w.state.spans["g"][Partition{"t", 0}])[0].spans; len(spans) != 1 {
		t.Errorf("want only the span of the new release, got %+v", spans)
	}

	w.state.Edit(w.now, func(Editor) { w.state.deleteGroup(w.state.groups["g"]) })
	w.now = w.now.Add(time.Hour)
	w.state.Tick(w.now)
	if size := w.state.Size(); size.Keys > 0 {
		t.Errorf("%d records are left of a deleted group", size.Keys)
	}
}

func covers(w Work, offset int64) bool {
	has := func(r OffsetRange) bool { return r[0] <= offset && offset < r[1] }
	return slices.ContainsFunc(slices.Concat(w.Committed, w.Skipped), has)
}

// Whatever happens to a partition, a release's work has each record that it has committed, or processed before a skip.
func TestSpansHaveEveryRecordInRandomLives(t *testing.T) {
	for _, seed := range testseed.Range(1, 2000) {
		random := rand.New(rand.NewPCG(seed, 0))
		var p partitionSpans
		var owner ReleaseID
		committed, position := int64(1000), int64(1000)
		given := map[ReleaseID]int64{}
		owed := map[ReleaseID][]int64{}
		uncommitted := map[int64][]ReleaseID{}

		for range 200 {
			switch draw := random.IntN(10); {
			case draw < 2 || owner == ReleaseID{}:
				owner = ReleaseID{fmt.Sprint(random.IntN(3)), FromRevision}
				p.give(owner, committed)
				position, given[owner] = committed, committed
			case draw < 6:
				uncommitted[position] = append(uncommitted[position], owner)
				position++
			case draw < 9:
				for offset := given[owner]; offset < position; offset++ {
					owed[owner] = append(owed[owner], offset)
					delete(uncommitted, offset)
				}
				p.commit(owner, committed, position)
				committed = position
			default:
				to := committed + random.Int64N(20) - 10
				for offset := committed; offset < to; offset++ {
					for _, release := range uncommitted[offset] {
						owed[release] = append(owed[release], offset)
					}
				}
				p.move(committed, to)
				committed, owner = to, ReleaseID{}
			}

			p.trim()
			if decoded := decodeSpans((&spanBlock{p}).encode())[0]; !reflect.DeepEqual(decoded, p) || len(p.spans) > maxSpans {
				t.Fatalf("seed %d: %+v is decoded as %+v", seed, p, decoded)
			}
		}

		work := p.work(Partition{}, committed)
		for release, offsets := range owed {
			if i := slices.IndexFunc(offsets, func(offset int64) bool { return !covers(work[release], offset) }); i >= 0 {
				t.Fatalf("seed %d: release %s lacks offset %d: %+v", seed, release.Name, offsets[i], p.spans)
			}
		}
	}
}

func FuzzDecodeSpans(f *testing.F) {
	var block spanBlock
	block[3].useTopic([16]byte{1})
	block[3].commit(ReleaseID{"v1", FromRevision}, noOffset, 7)
	block[3].move(7, noOffset)
	f.Add(block.encode())

	f.Fuzz(func(t *testing.T, value []byte) {
		encoded := decodeSpans(value).encode()
		if again := decodeSpans(encoded).encode(); !slices.Equal(again, encoded) {
			t.Errorf("%x is encoded as %x, and then as %x", value, encoded, again)
		}
		ReleasesSnapshot{blocks: map[Partition][]byte{{}: value}}.Decode()
	})
}

func TestSkipOfAPartitionWithoutAnOffsetReachesFromTheStartOfTheLog(t *testing.T) {
	w := newReleaseWorld(t)
	w.run("crashes")
	w.commit("", 501)
	w.run("fix", 600)
	w.expectWork("crashes (0-501) uncommitted", "fix 501-600")
}

func TestRetiredTopicMakesOnlyItsReadersIncomplete(t *testing.T) {
	w := newReleaseWorld(t)
	w.run("old", 10)
	w.state.Edit(w.now, func(e Editor) {
		e.Store("g", Offset{Partition: Partition{"other", 0}, Offset: 1})
		w.state.deleteOffset(w.state.groups["g"], appendOffsetKey(nil, "g", "t", 0))
	})
	w.topic.partitions = 0
	w.run("new")

	w.now = w.now.Add(time.Hour)
	w.state.Tick(w.now)
	w.expectWork("old incomplete", "new")
}

func TestFreshCanaryKeepsItsNameInAFullList(t *testing.T) {
	w := newReleaseWorld(t)
	for i := range maxReleases {
		w.at(i * 3600 * 2)
		w.run(fmt.Sprint("r", i), int64(i))
	}
	w.now = w.now.Add(time.Minute)
	w.run("canary", 100)
	w.run("fix", 200)

	if got := w.releases(); !strings.HasPrefix(got[len(got)-2], "canary ") {
		t.Errorf("the releases are %q, want the canary before the last", got)
	}
}
