package recovery

import "time"

// maxRound is the most that one round adds to a wait, so that a suspension counts for little.
const maxRound = 2500 * time.Millisecond

// observation is what a sidecar sees at one moment.
type observation struct {
	at     time.Time
	active bool   // State.Active
	lease  *Lease // nil if it did not try to read the lease
}

func (o observation) leaseIsKnown() bool { return o.lease != nil && o.lease.Err == nil }
func (o observation) leaseIsHeld() bool  { return o.leaseIsKnown() && o.lease.isHeld() }
func (o observation) leaseIsFree() bool  { return o.leaseIsKnown() && !o.lease.isHeld() }

// timeline adds observations up to the durations of a [History], which describes the fields of the same name.
type timeline struct {
	last observation

	absence   Absence
	confirmed Absence // never exceeds absence
	free      time.Duration

	sawHolder bool
	renewedAt time.Time // see Order.RenewedAt
}

func newTimeline() timeline { return timeline{last: observation{at: time.Now()}} }

// record adds the time since the last observation, and restarts the durations that this one ends.
func (t *timeline) record(seen observation) {
	elapsed := min(seen.at.Sub(t.last.at), maxRound)
	t.absence.add(elapsed)
	if seen.leaseIsKnown() {
		t.confirmed.add(elapsed)
	}

	// The lease counts as free only between two reads that both found it so.
	if t.last.leaseIsFree() && seen.leaseIsFree() {
		t.free += elapsed
	} else {
		t.free = 0
	}

	if seen.active {
		t.absence = Absence{}
		t.confirmed = Absence{}
	}
	if seen.leaseIsHeld() {
		t.absence.Lost = 0
		t.confirmed.Lost = 0
		t.sawHolder = true

		// The lease would have expired if its last heartbeat were more than a session ago.
		t.renewedAt = seen.at.Add(-seen.lease.Session)
	}
	t.last = seen
}
