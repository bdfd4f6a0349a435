package coordinator

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// Limits of a Trail. The upstream searches an index for each partition and moment, so more partitions mean fewer moments.
const (
	MaxMoments       = 240
	maxTrails        = 1000   // partitions to show
	maxLooks         = 12_000 // partitions times moments
	looksAtATime     = 8      // requests to the upstream
	keptAll          = 10 * time.Minute
	fewestToJudge    = 3 // commits in a row that show the spacing of the kept ones
	leastMomentsLeft = 4 // in the requested time, however far apart they are
)

// spans are the possible spacings of a busy group's commits: the log keeps the first of each span (replicate/store, thinnings).
var spans = []time.Duration{time.Minute, 5 * time.Minute, 15 * time.Minute, time.Hour, 4 * time.Hour, 12 * time.Hour, 24 * time.Hour}

// Trail is a group's offsets and lag over time.
type Trail struct {
	Group      string           `json:"group"`
	Now        time.Time        `json:"now"`
	Oldest     time.Time        `json:"oldest,omitzero"` // known commit of the group
	Moments    []time.Time      `json:"moments"`         // the newest last
	Lag        []*int64         `json:"lag"`             // at each of them, of all partitions together; null: not known
	Partitions []PartitionTrail `json:"partitions"`
	More       int              `json:"more"`              // partitions that are left out
	Trouble    string           `json:"trouble,omitempty"` // why the upstream did not report the ends of all its logs
	// Undo is the command that sets the group back to a moment, which stands between its two parts.
	Undo []string `json:"undo,omitempty"`

	mu sync.Mutex // for Trouble, while the upstream is asked
}

// PartitionTrail is the trail of one partition.
type PartitionTrail struct {
	Topic     string   `json:"topic"`
	Partition int32    `json:"partition"`
	Offsets   []*int64 `json:"offsets"` // the last committed one at each moment; null: none is known
	Lag       []*int64 `json:"lag"`     // right after the last commit if there was one since the moment before

	asked          []time.Time // for each moment, the time at which its log's end matters; zero: never
	still, nothing int64       // between these offsets there are no records, only transaction markers
}

// TrailBetween gives the group's offsets at moments one step apart, or further where fewer commits were kept. FindLag adds the
// lag. Looks are its current offsets, as far as they are known.
func (p *CommitHistory) TrailBetween(since, until time.Time, step time.Duration, looks []group.OffsetLook) *Trail {
	if until.After(p.Now) {
		until = p.Now
	}
	places := map[topicPartition][]group.Commit{}
	for _, c := range slices.Backward(p.Commits) {
		at := topicPartition{c.Topic, c.Partition}
		places[at] = append(places[at], c)
	}
	trail := &Trail{Group: p.Group, Now: p.Now, Moments: []time.Time{}, Partitions: []PartitionTrail{}, More: max(0, len(places)-maxTrails)}
	if n := len(p.Commits); n > 0 {
		trail.Oldest = p.Commits[n-1].At
	}
	step = max(step, until.Sub(since)/MaxMoments, time.Second)
	if looks := int(until.Sub(since)/step) * min(len(places), maxTrails); looks > maxLooks {
		step *= time.Duration((looks + maxLooks - 1) / maxLooks)
	}
	trail.Moments = momentsBetween(since, until, step, max(step, spacing(places, since, until, p.Now)), p.Now)
	nothing := map[topicPartition]*group.OffsetLook{}
	for i := range looks {
		nothing[topicPartition{looks[i].Topic, looks[i].Partition}] = &looks[i]
	}
	for at, commits := range places {
		one := trailOf(at, commits, trail.Moments, since)
		if now := nothing[at]; now != nil && now.Offset >= 0 {
			one.still, one.nothing = now.Offset, now.NothingUntil
		}
		trail.Partitions = append(trail.Partitions, one)
	}
	slices.SortFunc(trail.Partitions, func(a, b PartitionTrail) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	trail.Partitions = trail.Partitions[:len(trail.Partitions)-trail.More]
	return trail
}

// momentsBetween gives multiples of a step, or of a coarser one where not all commits were kept, and the end.
func momentsBetween(since, until time.Time, fine, coarse time.Duration, now time.Time) []time.Time {
	moments := []time.Time{}
	coarse = (coarse + fine - 1) / fine * fine
	for at := since.Truncate(fine).Add(fine); at.Before(until); at = at.Add(fine) {
		if now.Sub(at) < keptAll || at.Truncate(coarse).Equal(at) {
			moments = append(moments, at)
		}
	}
	if until.After(since) {
		moments = append(moments, until)
	}
	return moments
}

// spacing is the distance between the kept commits of a busy group: there may have been others in between.
func spacing(places map[topicPartition][]group.Commit, since, until, now time.Time) time.Duration {
	var gaps []time.Duration
	for _, commits := range places {
		for i := 1; i < len(commits); i++ {
			if from, to := commits[i-1].At, commits[i].At; !from.Before(since) && !to.After(until) && now.Sub(to) > keptAll {
				gaps = append(gaps, to.Sub(from))
			}
		}
	}
	if len(gaps) < fewestToJudge {
		return 0
	}
	slices.Sort(gaps)
	usual := gaps[len(gaps)/2]
	for _, span := range spans {
		if usual <= span+span/4 && span <= until.Sub(since)/leastMomentsLeft {
			return span
		}
	}
	return 0 // a group that commits so rarely has all of them
}

// trailOf goes through the commits of a partition, the oldest first.
func trailOf(at topicPartition, commits []group.Commit, moments []time.Time, since time.Time) PartitionTrail {
	n := len(moments)
	p := PartitionTrail{Topic: at.Topic, Partition: at.Partition, Offsets: make([]*int64, n), Lag: make([]*int64, n), asked: make([]time.Time, n)}
	next := 0
	for i, moment := range moments {
		for next < len(commits) && !commits[next].At.After(moment) {
			next++
		}
		if next == 0 || commits[next-1].Offset < 0 {
			continue
		}
		last, before := &commits[next-1], since
		if i > 0 {
			before = moments[i-1]
		}
		p.Offsets[i], p.asked[i] = &last.Offset, moment
		if last.At.After(before) { // it reads: records since its last commit do not matter
			p.asked[i] = last.At
		}
	}
	return p
}

// FindLag asks the upstream for the ends of the logs at the moments: the start of the first later record. The lag is unknown for
// deleted records, and for partitions without an answer.
func (trail *Trail) FindLag(ctx context.Context, upstream Upstream) {
	starts, _ := trail.ends(ctx, upstream, func(*PartitionTrail) int64 { return Earliest })
	latests, err := trail.ends(ctx, upstream, func(*PartitionTrail) int64 { return Latest })
	if trail.blame(err); len(latests) > 0 {
		var all sync.WaitGroup
		free := make(chan struct{}, looksAtATime)
		for i := range trail.Moments {
			free <- struct{}{}
			all.Go(func() {
				defer func() { <-free }()
				trail.findLagAt(ctx, upstream, i, starts, latests)
			})
		}
		all.Wait()
	}
	trail.Lag = make([]*int64, len(trail.Moments))
	for i := range trail.Lag {
		for j := range trail.Partitions {
			if lag := trail.Partitions[j].Lag[i]; lag != nil {
				if trail.Lag[i] == nil {
					trail.Lag[i] = new(int64)
				}
				*trail.Lag[i] += *lag
			}
		}
	}
}

func (trail *Trail) findLagAt(ctx context.Context, upstream Upstream, i int, starts, latests map[topicPartition]int64) {
	found, err := trail.ends(ctx, upstream, func(p *PartitionTrail) int64 {
		if p.asked[i].IsZero() {
			return Latest // of no interest
		}
		return p.asked[i].UnixMilli()
	})
	trail.blame(err)
	for j := range trail.Partitions {
		p := &trail.Partitions[j]
		at := topicPartition{p.Topic, p.Partition}
		end, known := found[at]
		if !known || p.Offsets[i] == nil {
			continue
		}
		if end < 0 { // no record was written since
			end = latests[at]
		}
		if start, known := starts[at]; known && *p.Offsets[i] < start && end <= start {
			continue // the number of records up to there is lost
		}
		lag := max(0, end-*p.Offsets[i])
		if *p.Offsets[i] == p.still && end <= p.nothing {
			lag = 0
		}
		p.Lag[i] = &lag
	}
}

// blame notes the first error.
func (trail *Trail) blame(err error) {
	trail.mu.Lock()
	defer trail.mu.Unlock()
	if err != nil && trail.Trouble == "" {
		trail.Trouble = err.Error()
	}
}

// ends asks for one offset of each partition: that of the first record since a time, or one of the protocol's special values.
func (trail *Trail) ends(ctx context.Context, upstream Upstream, when func(*PartitionTrail) int64) (map[topicPartition]int64, error) {
	asked := map[topicPartition]int64{}
	for i := range trail.Partitions {
		p := &trail.Partitions[i]
		asked[topicPartition{p.Topic, p.Partition}] = when(p)
	}
	return listOffsets(ctx, upstream, asked, readUncommitted)
}
