package mirror

import (
	"context"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// The last sidecar gives its groups back to the upstream at its end, with all their offsets.

const (
	finishTimeout = 5 * time.Second // for the last offsets when the sidecar ends
	finishSilence = 3 * time.Second // then without any group that could be given back
	finishAgain   = 500 * time.Millisecond
)

// finish ends a sidecar without a successor. It waits for a silent upstream until the sidecar has to end: if the disk goes
// too, unwritten offsets are lost.
func (d *dispatcher) finish() {
	for _, j := range d.queue {
		j.busy = false
		j.merge()
	}
	d.queue = nil
	d.take()
	if !d.compared {
		d.compareAll(false)
	}
	for _, id := range d.later {
		d.lateJob(id)
	}
	d.later = nil
	d.reconsider(true)
	if len(d.jobs) > 0 {
		d.mark()
	}
	marker := d.jobs[d.OwnGroup()]
	delete(d.jobs, d.OwnGroup())
	defer func() { d.jobs = map[string]*job{d.OwnGroup(): marker} }()
	if marker == nil {
		marker = d.newMarker(Off)
	}
	var until time.Time
	if d.Config.Until != nil {
		until = d.Config.Until()
	}
	for waits := false; d.active(); waits = true { // else the new active sidecar does it
		within := finishTimeout
		if waits {
			within = min(within, time.Until(until))
		}
		left, silent := d.giveBack(marker, within)
		switch {
		case left == 0:
			return
		case !silent || time.Until(until) <= finishAgain:
			d.logger.Warn("could not mirror the final offsets", "groups", left,
				"hint", "keep the data directory: it has the only copy of these offsets")
			return
		case !waits:
			d.logger.Warn("upstream unresponsive, waiting to mirror the final offsets", "groups", left, "until", until,
				"hint", "this is the last sidecar; send a second signal to exit immediately")
		}
		time.Sleep(finishAgain)
	}
}

func (t *activation) active() bool {
	now, _ := t.loop.Activation()
	return now == t.term
}

// giveBack gives all groups back to the upstream, and the marker last. It gives the number of groups left, and whether that is
// because the upstream does not answer.
func (d *dispatcher) giveBack(marker *job, within time.Duration) (left int, silent bool) {
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	some := len(d.jobs) > 0
	if some && !marker.ours {
		if err := d.greet(ctx, &marker.remoteGroup); err != nil && !marker.ours && !d.isDenied(marker.group) {
			return len(d.jobs), !isAnswer(err)
		}
	}
	left, moving := d.leaveAll(ctx, cancel)
	if left > 0 && (moving || ctx.Err() != nil) {
		return left, true
	}
	if d.ended = true; marker.ours && some {
		_ = d.leave(ctx, &marker.remoteGroup) // or its placeholder expires
	} else if marker.held() {
		_ = d.vacate(ctx, &marker.remoteGroup)
	}
	return left, false
}

// leaveAll gives all groups back, and counts those with offsets that the upstream lacks; their jobs stay. moving: some have no
// coordinator there at the moment.
func (d *dispatcher) leaveAll(ctx context.Context, cancel func()) (left int, moving bool) {
	queue := make(chan *job, len(d.jobs))
	for _, j := range d.jobs {
		queue <- j
	}
	close(queue)
	silence := time.AfterFunc(finishSilence, cancel)
	defer silence.Stop()
	var workers sync.WaitGroup
	var mu sync.Mutex
	var back []string
	for range min(mirrorSettles, len(d.jobs)) {
		workers.Go(func() {
			for j := range queue {
				err := d.leave(ctx, &j.remoteGroup)
				if err != nil && !isAnswer(err) && !IsMoving(err) {
					cancel() // a coordinator that cannot be reached for one group cannot be for the others
				} else {
					silence.Reset(finishSilence)
				}
				mu.Lock()
				switch {
				case len(j.pending) > 0, err != nil && j.compare:
					left++
					moving = moving || IsMoving(err)
				default:
					delete(d.jobs, j.group)
					if err == nil && j.mode == MirrorOffsets && !j.foreign() && j.untaken == nil {
						back = append(back, j.group)
					}
				}
				mu.Unlock()
			}
		})
	}
	workers.Wait()
	if len(back) > 0 {
		if err := d.change(func(now time.Time, s *group.State) group.Effects { return s.GiveBack(now, back) }); err != nil {
			d.logger.Debug("failed to record released groups", "err", err)
		}
	}
	return left, moving
}
