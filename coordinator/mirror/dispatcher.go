package mirror

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// dispatcher decides which groups the workers of an activation settle, and when.
type dispatcher struct {
	*activation
	changing time.Time // the time of the change that was last marked
	jobs     map[string]*job
	homes    map[string]group.Home // of the groups that are not at home here
	queue    []*job                // to be settled, in order
	vacant   []*job                // empty: room for schedule
	working  int                   // jobs that workers have
	joining  int                   // those that wait for a claim
	moving   int                   // those that move
	stuck    int                   // jobs that workers had for long at the last tick
	done     chan *job
	back     time.Time           // when the upstream last answered again
	known    map[string]struct{} // groups that were taken over: of others the upstream has more than we
	topics   map[string][16]byte // topics of their offsets, with their ids
	greeted  bool                // the marker, and so everything else, may be written
	compared bool
	flushing int             // jobs that somebody waits for
	flushed  []chan struct{} // to be closed when there are none

	pending int       // offsets that jobs remember
	settled int       // and those that workers have
	later   []string  // groups to compare that nobody has used for long
	resting []rested  // groups that rest, the longest first
	tidied  time.Time // when tidy last ran
	await   bool      // groups with members wait for others to be claimed
	paced   time.Time // until then the offsets written so far are enough, while commits wait for the log
	// Groups logged as having no room for their claims, and their number then.
	told      map[string]bool
	toldShort int
}

func newDispatcher(t *activation) *dispatcher {
	return &dispatcher{activation: t, jobs: map[string]*job{}, known: map[string]struct{}{}, topics: map[string][16]byte{}, told: map[string]bool{}, done: make(chan *job)}
}

func (d *dispatcher) run(ctx context.Context) {
	working, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer func() {
		for _, j := range d.jobs {
			d.dismiss(j) // the next active sidecar takes it over
		}
		d.report(time.Now())
	}()
	var marking sync.WaitGroup
	marking.Go(func() { d.markDoubted(working) })
	await := func() {
		stop()
		marking.Wait()
		for d.working > 0 {
			d.finished(<-d.done)
		}
	}
	tick := time.NewTicker(min(d.Config.Every, time.Second))
	defer tick.Stop()
	compare := time.NewTimer(comparesAfter)
	defer compare.Stop()
	var soon <-chan time.Time // new groups are to be claimed; many that begin at once are claimed together
	claim := func() {
		if soon == nil {
			soon = time.After(claimsAfter)
		}
	}
	for {
		for len(d.queue) > 0 && d.working-d.joining-d.moving < d.mostSettles() && (d.settled == 0 || d.settled+d.queue[0].load() <= maxSettled) {
			d.begin(working, d.queue[0], d.settle)
			d.queue = d.queue[1:]
		}
		select {
		case <-d.over:
			await()
			return
		case <-ctx.Done():
			await()
			d.finish()
			return
		case j := <-d.done:
			greeted := d.greeted
			d.finished(j)
			if !j.held() && j.deleted == 0 && j.joinAt.IsZero() || d.await && d.joining < mirrorJoins {
				claim()
			}
			if j.group == d.OwnGroup() && (!greeted && d.greeted || j.held() && len(j.pending) > 0 || d.greeted && j.vacant(time.Now())) {
				d.schedule(working) // the others have waited for the marker: it may be written, is claimed, or is claimed anew
			}
		case <-compare.C:
			if d.Config.KafkaID() == "" { // it has not answered yet, and may be another Kafka than before
				compare.Reset(comparesAfter)
				break
			}
			d.compareAll(d.compared)
			d.schedule(working)
			compare.Reset(refreshEvery)
		case flushed := <-d.flushes:
			d.flushed = append(d.flushed, flushed)
			d.flush()
		case <-d.begun:
			claim()
		case <-soon:
			soon = nil
			d.take()
			d.schedule(working)
		case <-tick.C:
			d.take()
			d.reconsider(false)
			d.tidy(working)
			d.schedule(working)
			d.report(time.Now())
		}
	}
}

// mostSettles is how many groups are settled at a time now.
func (d *dispatcher) mostSettles() int {
	if d.flushing > 0 { // there is only a second
		return mirrorSettles
	}
	return min(settlesAtOnce+d.stuck, mirrorSettles)
}

// flush settles at once every group whose newest offsets the upstream lacks.
func (d *dispatcher) flush() {
	d.take()
	for _, j := range d.jobs {
		if j.since.IsZero() || j.joining || j.moving || j.flush {
			continue
		}
		j.flush = true
		d.flushing++
		if !j.begun { // else finished looks after it
			j.waits = false
		}
		if !j.busy {
			j.busy, j.compare, j.crowded = true, j.compare || j.crowded, false
			d.queue = append(d.queue, j)
		}
	}
	d.endFlush()
}

func (d *dispatcher) endFlush() {
	if d.flushing == 0 {
		for _, flushed := range d.flushed {
			close(flushed)
		}
		d.flushed = nil
	}
}

// compareAll compares all groups with the upstream, as its offsets are not known; with refresh, it writes all offsets
// anew. Groups without recent use come last, and resting groups are left out.
func (d *dispatcher) compareAll(refresh bool) {
	d.follow()
	if refresh {
		maps.DeleteFunc(d.topics, func(name string, _ [16]byte) bool { _, _, known := d.loop.Topics().Topic(name); return !known })
	}
	now, first := time.Now(), !d.compared
	looked := d.survey(func(g *surveyed) {
		used := time.UnixMilli(g.used)
		if g.resting > 0 {
			if first {
				d.resting = append(d.resting, rested{g.group, g.resting})
			}
			return
		}
		d.known[g.group] = struct{}{}
		if _, listed := d.jobs[g.group]; !listed && !g.live && now.Sub(used) >= claimIdle && d.homes[g.group] == group.Here {
			d.later = append(d.later, g.group)
			return
		}
		j := d.job(g.group)
		if j == nil {
			return
		}
		if j.live, j.offsets = g.live, g.offsets; j.used.IsZero() {
			j.used = used
		}
		if j.busy {
			j.recompare = true
		} else {
			j.compare, j.refresh, j.due = true, refresh, time.Time{}
		}
	})
	if !looked {
		return
	}
	slices.SortStableFunc(d.resting, func(a, b rested) int { return cmp.Compare(a.since, b.since) })
	d.mark()
	d.compared = true
}

// job gives the job of a group, made if there is none; nil if the group is not mirrored.
func (d *dispatcher) job(id string) *job {
	if d.homes[id] >= group.Vacating || id == d.OwnGroup() {
		return nil
	}
	j := d.jobs[id]
	if j == nil {
		mode := d.Config.Modes.Of(id)
		if mode == Off || d.isDenied(id) {
			return nil
		}
		j = newJob(id, min(mode, MirrorOffsets))
		j.compare = true // it may have committed while it was not mirrored
		d.jobs[id] = j
	}
	return j
}

// take hands all changes to the jobs.
func (d *dispatcher) take() {
	d.follow()
	d.mu.Lock()
	changed, imported, crowded, gathered := d.changed, d.imported, d.crowded, d.gathered
	d.changed, d.imported, d.crowded, d.gathered = make(map[string][]byte, len(changed)), nil, nil, nil
	d.mu.Unlock()
	now := time.Now()
	for id, before := range imported {
		d.known[id] = struct{}{}
		_, listed := d.jobs[id]
		j := d.job(id)
		if j == nil {
			continue
		}
		if !j.woken {
			j.used = now
		}
		switch {
		case j.busy:
			j.recompare = true
		case before:
			j.compare, j.due = true, time.Time{}
		case !listed:
			j.compare = false // all its offsets have just been read there
		}
	}
	for id := range gathered {
		if _, known := d.known[id]; known {
			d.lateJob(id)
		}
	}
	if names := d.renewed(); len(names) > 0 {
		d.compareThose(names)
	}
	if len(changed)+len(imported) > 0 && (d.jobs[d.OwnGroup()] == nil || now.Sub(d.changing) >= markEvery) {
		d.changing = now
		d.mark()
	}
	for id := range crowded {
		if _, known := d.known[id]; known {
			if j := d.changedJob(id, now); j != nil {
				d.crowd(j)
				j.hasten(now, d.Config.Every)
			}
		}
	}
	for key, value := range changed {
		id, o, ok := group.ParseOffset(group.Record{Key: []byte(key), Value: value})
		if !ok || d.isOwn(o.Topic) {
			continue
		}
		if _, known := d.known[id]; !known || o.Taken { // writing it back would undo a transaction that is about to commit there
			continue
		}
		j := d.changedJob(id, now)
		if j == nil {
			continue
		}
		if o.TopicID != [16]byte{} {
			d.topics[o.Topic] = o.TopicID
		}
		d.remember(j, o)
		j.hasten(now, d.Config.Every)
	}
}

// lateJob is job for a group that was taken over earlier: without a job it has waited for its turn, and perhaps nobody has
// held it since this activation began.
func (d *dispatcher) lateJob(id string) *job {
	_, listed := d.jobs[id]
	j := d.job(id)
	if j != nil && !listed {
		j.lapsed = j.mode == MirrorOffsets // else nothing is taken over from there again
	}
	return j
}

// changedJob gives the job of a group with a new commit or deletion; nil if the upstream is not to have it.
func (d *dispatcher) changedJob(id string, now time.Time) *job {
	j := d.lateJob(id)
	if j == nil || j.mode != MirrorOffsets {
		return nil
	}
	j.used, j.woken = now, false
	if j.since.IsZero() {
		j.since = now
	}
	return j
}

// renewed gives the topics that were recreated: a commit from just before may have been written there after it, and would
// stand for a position in the new topic.
func (d *dispatcher) renewed() (names []string) {
	for name, id := range d.topics {
		switch now, _, known := d.loop.Topics().Topic(name); {
		case !known: // it may come back as another
		case now != id:
			d.topics[name] = now
			names = append(names, name)
		}
	}
	return names
}

// compareThose compares the groups that have offsets in any of the topics.
func (d *dispatcher) compareThose(names []string) {
	for piece := range slices.Chunk(slices.Collect(maps.Values(d.jobs)), weighAtOnce) {
		d.look(func(s *group.State) {
			for _, j := range piece {
				switch has := slices.ContainsFunc(names, func(name string) bool { return s.CommitsTo(j.group, name) }); {
				case !has:
				case j.busy:
					j.recompare = true
				default:
					j.compare, j.due = true, time.Time{}
				}
			}
		})
	}
}

// schedule queues the groups that are due. Claims are made apart from the queue, as Kafka lets a first member wait. The marker
// comes first, whatever the limits and other groups: without its claim others could think that these sidecars are gone.
func (d *dispatcher) schedule(ctx context.Context) {
	now, marker, vacant := time.Now(), d.jobs[d.OwnGroup()], d.vacant[:0]
	d.pace(now)
	for _, j := range d.jobs {
		if j.busy || j.due.After(now) || j != marker && marker != nil && !d.greeted {
			continue
		}
		if j.crowded && !j.waits {
			j.crowded, j.compare, j.wrote = false, true, now
		}
		// After a failure the claim comes first, unless there was no room for it.
		written := !j.compare && (len(j.pending) == 0 || j.waits || now.Sub(j.wrote) < d.Config.Every) // a busy group always has something pending
		joins := j.vacant(now) && j.deleted == 0 && !j.unguarded && (j.failures > 0 && !j.short || written || j == marker)
		switch {
		case d.homes[j.group] != group.Here && d.moving >= mirrorMoves:
		case d.homes[j.group] != group.Here:
			j.moving = true
			d.moving++
			d.begin(ctx, j, d.move)
		case joins && j == marker:
			j.joining = true
			d.joining++
			d.begin(ctx, j, d.join)
		case joins:
			vacant = append(vacant, j)
		case j == marker:
			d.begin(ctx, j, d.settle)
		case j.waits && (!j.held() || j.beatAt.After(now)): // its turn comes
		default:
			j.busy = true
			d.queue = append(d.queue, j)
		}
	}
	d.claimAll(ctx, vacant)
	clear(vacant)
	d.vacant = vacant
}

// begin lets a worker do something with a group.
func (d *dispatcher) begin(ctx context.Context, j *job, do func(context.Context, *remoteGroup)) {
	j.busy, j.begun, j.failed, j.tried, j.weight, j.wasWoken = true, true, j.failures > 0, time.Now(), j.load(), j.woken
	d.working++
	d.settled += j.weight
	go func() {
		do(ctx, &j.remoteGroup)
		d.done <- j
	}()
}

// finished takes a job back from its worker.
func (d *dispatcher) finished(j *job) {
	d.working--
	d.settled -= j.weight
	if j.joining {
		d.joining--
	}
	if j.moving {
		d.moving--
	}
	j.busy, j.begun, j.joining, j.moving = false, false, false, false
	if j.group == d.OwnGroup() {
		d.greeted = j.ours || j.gone || d.isDenied(j.group)
	}
	maps.Copy(d.topics, j.topics)
	j.topics = nil
	now := time.Now()
	if j.failed && j.failures == 0 { // the upstream may be back: others need not wait for their turn
		d.back = now
		for _, other := range d.jobs {
			if !other.busy && other.failures > 0 && other.trouble == "" {
				other.due, other.retry = now, time.Time{}
			}
		}
	}
	if j.failures > 0 && j.group != d.OwnGroup() { // remembering long failures would take as much memory as the offsets themselves
		j.compare = true
		j.forgetCommits()
	}
	if len(j.pending) == 0 && !j.compare && !j.crowded {
		j.since = time.Time{}
	}
	if len(j.next) > 0 && j.since.IsZero() {
		j.since = now
	}
	j.merge()
	d.recount(j)
	unwritten := j.flush && j.waits && j.failures == 0 && !j.gone && !d.isDenied(j.group) // its worker has only kept the claim
	if j.flush && !unwritten {
		j.flush = false
		d.flushing--
		d.endFlush()
	}
	switch {
	case j.gone && len(j.pending) == 0 && !j.recompare:
		if d.dismiss(j); j.rests > 0 {
			d.resting = append(d.resting, rested{j.group, j.rests})
		}
		delete(d.known, j.group)
		return
	case d.isDenied(j.group):
		d.dismiss(j)
		return
	}
	j.gone, j.rests = false, 0
	j.compare, j.recompare = j.compare || j.recompare, false
	if j.due = j.nextDue(now, d.Config.Every); j.retry.After(now) && j.held() {
		j.due = j.retry
	}
	if j.failures > 0 && j.trouble == "" && d.back.After(j.tried) && j.due.After(now.Add(retryFirst)) {
		j.due = now.Add(retryFirst) // it was being tried when others found the upstream back
	}
	if again := now.Add(retryFirst); j.group == d.OwnGroup() && j.ours && j.due.After(again) && j.failures > 0 {
		j.due = again
	}
	j.retry = time.Time{}
	if j.failures > 0 && j.live && j.held() && j.beatAt.After(now) && j.beatAt.Before(j.due) {
		j.retry, j.due = j.due, j.beatAt
	}
	if unwritten {
		j.waits, j.busy = false, true
		d.queue = append(d.queue, j)
	}
}

// dismiss forgets a group.
func (d *dispatcher) dismiss(j *job) {
	d.lose(&j.remoteGroup)
	d.pending -= j.counted
	j.counted = 0
	if j.trouble != "" {
		d.tell(j.group, "")
	}
	delete(d.jobs, j.group)
}

// report notes the upstream's lag behind us, and counts the jobs that wait for the upstream.
func (d *dispatcher) report(now time.Time) {
	lag := time.Duration(0)
	d.stuck = 0
	for _, j := range d.jobs {
		if j.begun && !j.joining && !j.moving && now.Sub(j.tried) >= answersSoon {
			d.stuck++
		}
		if !j.since.IsZero() {
			lag = max(lag, now.Sub(j.since))
		}
	}
	d.metrics.Set(tracing.MirrorLag, int64(lag))
	d.mu.Lock()
	d.lag = lag
	d.mu.Unlock()
}
