package timeline

import (
	"math"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// Skip is offsets that an operator has made the group skip, according to its events.
type Skip struct {
	group.Author
	At        time.Time `json:"at"`        // When they were skipped.
	Topic     string    `json:"topic"`     // The topic's name.
	Partition int32     `json:"partition"` // The partition's number.
	Start     int64     `json:"start"`     // The first offset.
	Stop      int64     `json:"stop"`      // The offset after the last.
}

// Skips returns the recorded skips that the undo brings back, oldest first.
func (p *Plan) Skips() []Skip {
	replayed := map[group.Partition]Span{}
	for partition, past := range p.Offsets {
		// A deleted offset says nothing of how far the group had come.
		stop, exists := p.Current[partition]
		if !exists {
			stop = math.MaxInt64
		}
		if past.IsRestorable() {
			replayed[partition] = Span{past.Offset, stop}
		}
	}
	return p.SkipsIn(replayed)
}

// SkipsIn returns the parts of the spans that were skipped since the plan's offsets were committed, oldest first.
func (p *Plan) SkipsIn(spans map[group.Partition]Span) (skips []Skip) {
	if p.Sidecars == nil {
		return nil
	}

	for _, e := range slices.Backward(p.Sidecars.Events) {
		for _, skip := range skipsOf(&e) {
			partition := group.Partition{Topic: skip.Topic, Index: skip.Partition}
			skip.Start = max(skip.Start, spans[partition].Start)
			skip.Stop = min(skip.Stop, spans[partition].Stop)

			// If the group has been rewound since, it has read those records after all. Only the sidecars' own times
			// can show that: by a broker's clock, a commit from before the skip may seem to be later.
			past := p.Offsets[partition]
			isAfterSkip := past.IsKnown() && past.Reason != InKafka && skip.At.Before(past.At)
			isRewound := isAfterSkip && past.Offset < skip.Stop
			if skip.Start < skip.Stop && !isRewound {
				skips = append(skips, skip)
			}
		}
	}
	return skips
}

// skipsOf returns the forward moves of a live seek or a reset.
func skipsOf(e *group.Event) (skips []Skip) {
	for _, m := range e.Moves {
		if e.Action == group.SeekAction && m.From >= 0 && m.To > m.From {
			skips = append(skips, Skip{e.Author, time.UnixMilli(m.Written), m.Topic, m.Partition, m.From, m.To})
		}
	}
	for _, t := range e.Targets {
		if t.Skipped > 0 {
			skips = append(skips, Skip{e.Author, e.At, t.Topic, t.Partition, t.Offset - t.Skipped, t.Offset})
		}
	}
	return skips
}
