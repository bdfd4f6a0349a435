package ownership

import (
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// pending tracks a local group's offsets in upstream transactions.
type pending struct {
	// offsets are the partitions with a pending offset, and the offset that counts meanwhile.
	offsets map[group.Partition]int64
	since   time.Time // when they were first seen
	ended   bool      // the last check found none; Kafka shows that a moment before the outcome
	// checked maps each topic that was checked to whether the result is final. It is not if the topic was unknown or
	// had pending offsets.
	checked map[string]bool
	hidden  []string // the topics that the last check could not see, for lack of an ACL

	// action is the ReadPending whose result counts, or nil. It runs beside the entry's other actions, which may take
	// seconds.
	action    *Action
	checkedAt time.Time
	sequence  uint64    // when the last check ended; the fetches that were waiting then may use its result
	retryAt   time.Time // no check is made until then
}

// keepUntil returns until when a fetch could depend on this state.
func (p *pending) keepUntil() time.Time {
	if p.offsets != nil {
		return p.since.Add(PendingWindow)
	}
	return later(p.checkedAt.Add(PendingRetry), p.retryAt)
}

// isChecked reports whether a topic's last check is final, or recent enough.
func (p *pending) isChecked(topic string, now time.Time) bool {
	isFinal, wasChecked := p.checked[topic]
	return wasChecked && (isFinal || now.Sub(p.checkedAt) < ImportValidFor)
}

// pauseChecks lets fetches go ahead without a check for PendingRetry.
func (p *pending) pauseChecks(now time.Time) { p.retryAt = now.Add(PendingRetry) }

// noteResult records what a Read or ReadPending has found.
func (p *pending) noteResult(r *Result, topics group.Topics, now time.Time) {
	p.checkedAt = now
	p.hidden = r.Hidden

	// Kafka shows the end of a transaction a moment before its outcome, so a second check must confirm it.
	if p.offsets != nil && len(r.Pending) == 0 && !p.ended {
		p.ended = true
		return
	}

	if p.offsets == nil {
		p.since = now
	}
	p.offsets = stableOffsets(r)
	p.ended = false
	p.noteCheckedTopics(r, topics)
}

// stableOffsets returns the last committed offset of each partition with a pending one, or nil if there are none.
func stableOffsets(r *Result) map[group.Partition]int64 {
	if len(r.Pending) == 0 {
		return nil
	}

	offsets := map[group.Partition]int64{}
	for _, partition := range r.Pending {
		offsets[partition] = none
	}
	for _, o := range r.Offsets {
		if _, isPending := offsets[o.Partition]; isPending {
			offsets[o.Partition] = o.Offset
		}
	}
	return offsets
}

func (p *pending) noteCheckedTopics(r *Result, topics group.Topics) {
	if p.checked == nil {
		p.checked = map[string]bool{}
	}

	// Results that are not final age with checkedAt, so those of earlier checks would otherwise look recent.
	maps.DeleteFunc(p.checked, func(_ string, isFinal bool) bool { return !isFinal })

	for _, topic := range r.Checked {
		_, _, isKnown := topics.Topic(topic)
		isPending := slices.ContainsFunc(r.Pending, func(p group.Partition) bool { return p.Topic == topic })
		p.checked[topic] = isKnown && !isPending && !slices.Contains(r.Hidden, topic)
	}
}

// forgetResults is like reset, but keeps a check that is in flight.
func (p *pending) forgetResults() { *p = pending{action: p.action} }

func (p *pending) reset() { *p = pending{} }

// pendingChecks limits the ReadPending actions of all groups together.
type pendingChecks struct {
	inFlight    int
	succeededAt time.Time
}

func (c *pendingChecks) atLimit() bool { return c.inFlight >= maxUrgent }
