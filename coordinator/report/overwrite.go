package report

import (
	"fmt"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// checkOverwrite reports upstream offsets that the sidecars have recently replaced, unless a seek has followed.
func (r *Report) checkOverwrite(p *problems) {
	for _, e := range slices.Backward(r.Events) {
		if e.Action == group.SeekAction || r.Now.Sub(e.At) >= group.OverwriteShownFor {
			return
		}
		if e.Action != group.OverwriteAction || e.MaybeOwn || !slices.ContainsFunc(e.Moves, r.differsFrom) {
			continue
		}
		var moves []string
		for _, m := range e.Moves {
			moves = append(moves, fmt.Sprintf("%s from %d to %d", phrase.Partition(m.Topic, m.Partition), m.From, m.To))
		}
		undo := r.Address.Groups("undo").With("--to", phrase.TimeArg(lag.BeforeSeek(&e))).With(r.liveFlag()...)
		add := p.add(fmt.Sprintf("The sidecars replaced upstream offsets that they have no record of writing, %s ago: %s.",
			r.formatSince(e.At), phrase.ShortList(moves, ", ")))
		add("to restore the upstream offsets, start with").with(undo.ForGroups(r.Group))
	}
}

// differsFrom reports whether the group's offset is not the one that a move has replaced.
func (r *Report) differsFrom(m group.Move) bool {
	return !slices.ContainsFunc(r.Offsets, func(o group.OffsetDescription) bool {
		return o.Topic == m.Topic && o.Partition == m.Partition && o.Offset == m.From
	})
}
