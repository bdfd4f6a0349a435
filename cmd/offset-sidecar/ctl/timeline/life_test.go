package timeline

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
)

// life is the true past of a group in one partition, and the traces that it has left. All times are by the sidecars'
// clock, except in kafka.
type life struct {
	random *rand.Rand
	now    time.Time

	// The log gets a record every so often. One in lateEvery has a timestamp that is up to lateBy old.
	every, lateBy time.Duration
	lateEvery     int64
	logStart      int64

	// isPool is set if the application commits only up to its oldest unfinished record.
	isPool bool
	// The application has processed the records before position, and its group stands at committed.
	position, committed int64
	batches             []batch
	// truth has every offset that the group has had, oldest first.
	truth []group.Commit

	isOwnedByKafka bool
	// skew is how far the broker's clock is ahead.
	skew time.Duration
	// sidecars and kafka are the two histories, oldest first.
	sidecars, kafka        []group.Commit
	isThinned, isCompacted bool
	isKafkaUnreadable      bool
	// copiedAt has the times in kafka that belong to copies, with those of their originals.
	copiedAt map[time.Time]time.Time
}

// batch is some records, and when they were processed.
type batch struct {
	Span
	at time.Time
}

var (
	birth         = time.Unix(1_000_000, 0)
	onlyPartition = group.Partition{Topic: "t"}
)

func pick[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

func (l *life) oneIn(n int) bool { return l.random.IntN(n) == 0 }

func (l *life) upTo(limit time.Duration) time.Duration {
	return time.Duration(l.random.Int64N(limit.Milliseconds())+1) * time.Millisecond
}

func (l *life) between(low, high int64) int64 { return low + l.random.Int64N(high-low+1) }

// newLife draws about half an hour in the life of a group, and then lets its histories and its log decay.
func newLife(seed uint64) *life {
	random := rand.New(rand.NewPCG(seed, 0))
	l := &life{random: random, now: birth.Add(10 * time.Minute), copiedAt: map[time.Time]time.Time{}}
	l.every = pick(random, 50*time.Millisecond, 200*time.Millisecond, 3*time.Second)
	l.lateBy = pick(random, 0, 8*time.Second, 5*time.Minute)
	l.lateEvery = pick[int64](random, 2, 100, 3000)
	l.isPool = l.oneIn(2)
	l.skew = pick[time.Duration](random, 0, 0, 1, -1) * pick(random, 3*time.Second, 8*time.Second, 30*time.Second, 4*time.Minute)
	l.isOwnedByKafka = l.oneIn(4)

	for range 150 {
		l.step()
	}
	l.mirror()
	l.decay()
	return l
}

// step lets some time pass, after which something happens to the group.
func (l *life) step() {
	l.wait(pick(l.random, 2*time.Second, 10*time.Second, time.Minute))

	switch n := l.random.IntN(100); {
	case n < 3:
		// A rewind is acknowledged once Kafka has it. An undo goes to an offset that the group has had before.
		target := l.between(0, l.committed)
		if len(l.truth) > 0 && l.oneIn(2) {
			target = min(l.committed, pick(l.random, l.truth...).Offset)
		}
		l.position = target
		l.commit(target)
		l.mirror()
	case n < 5:
		l.position = l.between(l.position, l.logEnd())
		l.commit(l.position)
	case n < 7:
		l.migrate()
	default:
		l.work()
	}
}

// wait lets up to limit pass, during which the mirror may have its turn.
func (l *life) wait(limit time.Duration) {
	end := l.now.Add(l.upTo(limit))
	if turn := l.now.Truncate(MaxCopyDelay).Add(MaxCopyDelay); !turn.After(end) {
		l.now = turn
		l.mirror()
	}
	l.now = end
}

func (l *life) work() {
	done := min(l.logEnd(), l.position+l.between(0, int64(40*time.Second/l.every)))
	l.batches = append(l.batches, batch{Span{l.position, done}, l.now})
	l.position = done

	l.wait(time.Second)
	switch {
	case !l.isPool || l.oneIn(8):
		l.commit(done)
	case l.oneIn(2):
		l.commit(min(done, l.committed+l.between(0, 3)))
	}
}

func (l *life) commit(offset int64) {
	isFirst := len(l.truth) == 0
	if !isFirst && offset == l.committed {
		return
	}
	l.committed = offset
	l.truth = append(l.truth, group.Commit{Topic: "t", Offset: offset, At: l.now})

	if l.isOwnedByKafka {
		l.kafka = append(l.kafka, group.Commit{Topic: "t", Offset: offset, At: l.now.Add(l.skew)})
		return
	}
	l.sidecars = append(l.sidecars, last(l.truth))
	if isFirst {
		l.mirror()
	}
}

func last(commits []group.Commit) group.Commit { return commits[len(commits)-1] }

// mirror copies the sidecars' offset to Kafka, unless that has it.
func (l *life) mirror() {
	if len(l.truth) > 0 && (len(l.kafka) == 0 || last(l.kafka).Offset != l.committed) {
		l.kafka = append(l.kafka, group.Commit{Topic: "t", Offset: l.committed, At: l.now.Add(l.skew)})
		l.copiedAt[last(l.kafka).At] = last(l.truth).At
	}
}

// migrate is a handover, an adoption, or the loss of the sidecars' disks.
func (l *life) migrate() {
	l.mirror()
	switch {
	case !l.isOwnedByKafka && l.oneIn(3):
		l.sidecars = nil
	case !l.isOwnedByKafka:
		l.isOwnedByKafka = true
		return
	}

	l.isOwnedByKafka = false
	if len(l.truth) > 0 {
		l.sidecars = append(l.sidecars, group.Commit{Topic: "t", Offset: l.committed, At: l.now, Imported: true})
	}
}

func (l *life) decay() {
	if interval := pick(l.random, 0, time.Minute, 15*time.Minute); interval > 0 {
		l.isThinned = true
		l.sidecars = thin(l.sidecars, interval)
	}
	if len(l.kafka) > 1 && l.oneIn(3) {
		l.isCompacted = true
		l.kafka = l.kafka[1+l.random.IntN(len(l.kafka)-1):]
	}
	l.isKafkaUnreadable = l.oneIn(5)
	if l.oneIn(4) {
		l.logStart = l.between(0, l.logEnd())
	}
}

// thin keeps what the store does: the first commit of each interval, any that lasted for one, both ends of a rewind, the
// imports and the newest.
func thin(commits []group.Commit, interval time.Duration) (kept []group.Commit) {
	for i, c := range commits {
		if i == 0 || i == len(commits)-1 {
			kept = append(kept, c)
			continue
		}

		previous, next := commits[i-1], commits[i+1]
		isSample := !previous.At.Truncate(interval).Equal(c.At.Truncate(interval)) || next.At.Sub(c.At) >= interval
		isInRewind := c.Offset < previous.Offset || next.Offset < c.Offset
		if isSample || isInRewind || c.Imported {
			kept = append(kept, c)
		}
	}
	return kept
}

// offsetAt returns where the group truly stood at a time.
func (l *life) offsetAt(then time.Time) int64 {
	for _, c := range slices.Backward(l.truth) {
		if !c.At.After(then) {
			return c.Offset
		}
	}
	return none
}

// someTime returns a time during the group's life.
func (l *life) someTime() time.Time {
	if l.oneIn(10) {
		return pick(l.random, l.truth...).At
	}
	return l.truth[0].At.Add(l.upTo(l.now.Sub(l.truth[0].At)))
}

// showsSkew reports whether the histories reveal how wrong the broker's clock is. That takes a commit that is in both,
// and a skew that cannot pass for the delay of its copy.
func (l *life) showsSkew() bool {
	hasOriginal := func(copied group.Commit) bool {
		return slices.ContainsFunc(l.sidecars, func(c group.Commit) bool { return c.At.Equal(l.copiedAt[copied.At]) })
	}
	return l.skew == 0 || (l.skew.Abs() > MaxCopyDelay+lag.ClockSkew && slices.ContainsFunc(l.kafka, hasOriginal))
}

func newestFirst(commits []group.Commit) []group.Commit {
	reversed := slices.Clone(commits)
	slices.Reverse(reversed)
	return reversed
}

// histories returns what a command reads for a time.
func (l *life) histories(then time.Time) Histories {
	h := Histories{Current: map[group.Partition]int64{onlyPartition: l.committed}}
	h.Sidecars = &lag.CommitHistory{Now: l.now, Commits: newestFirst(l.sidecars), Upstream: l.isOwnedByKafka}
	h.KafkaFailed = l.isKafkaUnreadable
	if !h.KafkaFailed {
		read := snapshotsOf(&lag.CommitHistory{Commits: newestFirst(l.kafka)}, l.isCompacted)
		h.Kafka, _ = ReadKafka(read, h.Sidecars, then)
	}
	return h
}

// kafkaCommits returns the reader of Kafka's commits, or nil.
func (l *life) kafkaCommits() CommitsFunc {
	if l.isKafkaUnreadable {
		return nil
	}
	return func(after time.Time, yield func(group.Commit)) error {
		for _, c := range l.kafka {
			if c.At.After(after) {
				yield(c)
			}
		}
		return nil
	}
}

func (l *life) logEnd() int64 { return l.offsetWrittenAt(l.now) + 1 }

func (l *life) offsetWrittenAt(t time.Time) int64 { return int64(t.Sub(birth) / l.every) }

func (l *life) timestampOf(offset int64) time.Time {
	written := birth.Add(time.Duration(offset) * l.every)
	if offset%l.lateEvery != 0 {
		return written
	}
	return written.Add(-l.lateBy / time.Duration(1+offset/l.lateEvery%3))
}

// lookUp returns the first offset with a timestamp from t on, as a broker does.
func (l *life) lookUp(t time.Time) int64 {
	offset := min(max(l.logStart, l.offsetWrittenAt(t)), l.logEnd())
	for offset < l.logEnd() && l.timestampOf(offset).Before(t) {
		offset++
	}
	return offset
}

func (l *life) log(w Window) *Log {
	log := &Log{Partition: onlyPartition, Start: l.logStart, End: l.logEnd()}
	for t, offset := range log.Lookups(w) {
		*offset = l.lookUp(t)
	}

	log.Read = func(q Query) (Page, error) {
		page := Page{Next: max(q.Offset, log.Start), Records: make([]Record, 0, q.Count)}
		for ; page.Next < log.End && len(page.Records) < q.Count; page.Next++ {
			page.Records = append(page.Records, Record{page.Next, l.timestampOf(page.Next)})
		}
		return page, nil
	}
	return log
}

func (l *life) someWindow() Window {
	from := l.someTime()
	return Window{from, from.Add(l.upTo(min(5*time.Minute, l.now.Sub(from)+time.Millisecond)))}
}

func (l *life) String() string {
	list := func(commits []group.Commit) (text string) {
		for _, c := range commits {
			text += fmt.Sprintf(" %d@%v", c.Offset, c.At.Sub(birth))
			if c.Imported {
				text += "(imported)"
			}
		}
		return text
	}
	return fmt.Sprintf("the broker's clock is %v ahead, and the log starts at %d\ntruth:%s\nsidecars:%s\nKafka:%s",
		l.skew, l.logStart, list(l.truth), list(l.sidecars), list(l.kafka))
}
