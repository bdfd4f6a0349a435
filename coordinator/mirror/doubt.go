package mirror

import (
	"context"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// marksAtOnce is how many groups get their marks in one go: that takes the loop a millisecond or two.
const marksAtOnce = 250

// Began is called when an activation begins. It says whether the claims may have lapsed since a sidecar was last active: then
// others may have used the groups.
func (m *Mirror) Began(now time.Time) bool {
	return !m.none && now.Sub(time.UnixMilli(m.led.Load())) > ClaimSession-2*looksForOthers
}

// markDoubted gives each group that others may have used a mark of its own (group.State.Doubt).
func (t *activation) markDoubted(ctx context.Context) {
	doubts := false
	t.look(func(s *group.State) { doubts = s.Doubts() })
	for doubts && !t.markAll(ctx) && pause(ctx, retryFirst) {
	}
}

// markAll says whether all have got theirs.
func (t *activation) markAll(ctx context.Context) bool {
	var ids []string
	var err error
	all := t.loop.LookAtEach(ctx, func(s *group.State, id string) {
		if s.IsDoubted(id) {
			ids = append(ids, id)
		}
	}, func() {
		for some := range slices.Chunk(ids, marksAtOnce) {
			if err == nil && ctx.Err() == nil {
				err = t.change(func(now time.Time, s *group.State) group.Effects { return s.Unguard(now, some) })
			}
		}
		ids = ids[:0]
	})
	return all && err == nil && ctx.Err() == nil && t.change(func(now time.Time, s *group.State) group.Effects { return s.Undoubt(now) }) == nil
}
