package mirror

import (
	"maps"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// job is a group in the dispatcher's hands. While busy is set (it is queued, or a worker has it), the dispatcher leaves its
// remoteGroup alone and notes here what has changed.
type job struct {
	remoteGroup
	busy      bool
	begun     bool // a worker has it
	joining   bool
	moving    bool
	due       time.Time
	failed    bool                                    // before the last attempt
	tried     time.Time                               // the time of the last attempt
	next      map[topicPartition]group.ImportedOffset // changes while busy
	since     time.Time                               // when the oldest unwritten change was taken; zero: none
	flush     bool                                    // somebody waits until the group is settled
	recompare bool                                    // a comparison was due while it was busy
	crowded   bool                                    // there are more changes than pending and next have
	counted   int                                     // their offsets that dispatcher.pending includes
	offsets   int                                     // the group's offsets, when last weighed
	weight    int                                     // of its worker's offsets
	exists    bool                                    // the group exists, when last weighed,
	live      bool                                    // and has members here
	used      time.Time                               // the time of its last use
	short     bool                                    // there was no room for its claim
	unheld    time.Time                               // since when it has had members and no claim; zero: it has not
	woken     bool                                    // it has rested, and nobody has used it since
}

func newJob(id string, mode Mode) *job {
	return &job{remoteGroup: newRemoteGroup(id, mode, ClaimSession)}
}

// hasten makes the group due in time for its changes, but never later: constant commits would otherwise put off the next attempt
// for ever.
func (j *job) hasten(now time.Time, every time.Duration) {
	if j.busy {
		return
	}
	if next := j.nextDue(now, every); next.Before(j.due) {
		j.due = next
	}
}

// load is the number of offsets that a worker will have in memory at a time.
func (j *job) load() int {
	if j.compare {
		return len(j.pending) + j.offsets
	}
	return min(len(j.pending), commitAtOnce)
}

// merge adds the changes that came while the group was busy.
func (j *job) merge() {
	if len(j.pending) == 0 {
		j.pending = j.next
	} else {
		maps.Copy(j.pending, j.next)
	}
	j.next = nil
}

// nextDue is the time of the group's next work.
func (j *job) nextDue(now time.Time, every time.Duration) time.Time {
	if j.failures > 0 {
		return now.Add(min(retryFirst<<min(j.failures-1, 10), retrySlowest))
	}
	if j.compare {
		return now
	}
	due := j.claim.due()
	if written := j.wrote.Add(every); (len(j.pending) > 0 || j.crowded) && written.Before(due) {
		due = written
	}
	return due
}

// remember adds an offset to write when the group is due.
func (d *dispatcher) remember(j *job, o group.ImportedOffset) {
	if j.crowded && o.Offset >= 0 {
		return
	}
	at, all := topicPartition{o.Topic, o.Partition}, &j.pending
	if j.busy {
		all = &j.next
	}
	if _, again := (*all)[at]; !again {
		if d.pending >= maxPending && o.Offset >= 0 {
			d.crowd(j)
			return
		}
		j.counted++
		d.pending++
	}
	if *all == nil {
		*all = map[topicPartition]group.ImportedOffset{}
	}
	(*all)[at] = o
}

// crowd plans a comparison for a group with more changes than can be remembered.
func (d *dispatcher) crowd(j *job) {
	if j.crowded = true; !j.busy {
		j.forgetCommits()
		d.recount(j)
	}
}

// recount updates the number of offsets that a job remembers.
func (d *dispatcher) recount(j *job) {
	d.pending += len(j.pending) - j.counted
	j.counted = len(j.pending)
}
