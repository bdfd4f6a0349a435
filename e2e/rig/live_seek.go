package rig

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// WaitPhase waits until a seek of partition p that was requested at or after the given time is in one of the phases.
func (g *LiveGroup) WaitPhase(t *testing.T, p int, after time.Time, phases ...group.SeekPhase) {
	t.Helper()
	g.waitSeek(t, p, func(s group.Seek) bool { return s.Since >= after.UnixMilli() && slices.Contains(phases, s.Phase) })
}

// WaitStart waits until the sidecars have seen where the consumers began to read after a seek of all partitions.
func (g *LiveGroup) WaitStart(t *testing.T, start group.Start) {
	t.Helper()
	for p := range Partitions {
		g.waitSeek(t, p, func(s group.Seek) bool { return s.Start == start })
	}
}

// waitSeek waits until partition p has a seek that matches.
func (g *LiveGroup) waitSeek(t *testing.T, p int, matches func(group.Seek) bool) {
	t.Helper()
	cl := NewClient(t, g.Addr)
	wait.NoError(t, func() error {
		resp, err := command.ControlRequest(g.Name, nil, false).RequestWith(t.Context(), cl)
		if err != nil || resp.Resources[0].ErrorCode != 0 {
			return errors.Join(err, errors.New("the group's state is not available"))
		}
		var state struct{ Control group.Control }
		Check(t, json.Unmarshal([]byte(*resp.Resources[0].ErrorMessage), &state))
		if !slices.ContainsFunc(state.Control.Seeks, func(s group.Seek) bool { return int(s.Partition) == p && matches(s) }) {
			return fmt.Errorf("the seeks are %+v", state.Control.Seeks)
		}
		return nil
	})
}

// Undo rewinds all partitions to a recent time.
func (g *LiveGroup) Undo(t *testing.T, s *lab.Sidecar) {
	t.Helper()
	low, then := g.WaitCommitted(t), time.Now()
	var high [Partitions]int64
	for p := range high {
		high[p] = g.Monitors[0].WaitWithin(t, p, then, low[p], NoLimit)
	}
	g.WaitFlowing(t, 0, 1, 2, 3)
	ends, began := g.WaitCommitted(t), time.Now()
	g.Run(t, "undo", "--to", fmt.Sprint(then.UnixMilli()), "--live", "--admin", s.AdminAddr())
	for p := range ends {
		g.WaitRead(t, p, began, high[p], ends[p])
		g.CheckUnread(t, p, began, 0, low[p])
	}
}

// SeekBack replays a partition from offset 1. It calls meanwhile, if any, while the command runs.
func (g *LiveGroup) SeekBack(t *testing.T, p int, meanwhile func()) {
	t.Helper()
	began := time.Now()
	command := g.Background(t, "seek", g.SeekFlags(p, 1)...)
	if meanwhile != nil {
		meanwhile()
	}
	CheckSucceeds(t, command)
	g.CheckReplayed(t, p, began, 1)
}

// CheckReplayed waits until a partition has been read again from exactly the given offset to its end.
func (g *LiveGroup) CheckReplayed(t *testing.T, p int, since time.Time, from int64) {
	t.Helper()
	g.WaitRead(t, p, since, from, g.End(p))
	g.CheckUnread(t, p, since, 0, from)
}

// SkipBacklog seeks past a backlog. If s is not nil, it undoes that and repeats it. A stale commit would move the
// offset back to the other side of the backlog.
func (g *LiveGroup) SkipBacklog(t *testing.T, p int, s *lab.Sidecar) {
	t.Helper()
	first := g.End(p)
	target := g.Append(t, p, liveBacklog, "record")
	g.WaitRead(t, p, time.Time{}, first, first+20)
	skip := func() (began time.Time) {
		began = time.Now()
		g.Run(t, "seek", g.SeekFlags(p, target)...)
		done := time.Now()
		g.WaitRead(t, p, began, target, g.End(p))
		for _, m := range g.Monitors {
			m.WaitWithin(t, p, began, target, NoLimit)
		}
		g.CheckUnread(t, p, time.Time{}, target-1, target)
		g.CheckUnread(t, p, done, 0, target)
		return began
	}
	if before := skip(); s != nil {
		began := time.Now()
		g.Run(t, "undo", g.Topic(p), "--to", fmt.Sprint(before.UnixMilli()), "--live", "--admin", s.AdminAddr())
		reached := g.Monitors[0].WaitWithin(t, p, began, 0, target-1)
		g.WaitRead(t, p, began, reached, reached+20)
		g.WaitRead(t, p, time.Time{}, 0, reached)
		g.Monitors[1].WaitWithin(t, p, began, 0, target-1)
		skip()
	}
	for offset := first; offset < target; offset++ {
		g.skipped[Position{p, offset}] = true
	}
}

// PauseAndSeek pauses a partition, calls meanwhile, seeks the partition back to offset 2 and resumes it.
func (g *LiveGroup) PauseAndSeek(t *testing.T, p int, meanwhile func()) {
	t.Helper()
	others := slices.Delete([]int{0, 1, 2, 3}, p, p+1)
	g.Run(t, "pause", g.Topic(p))
	pausedAt := g.Append(t, p, 1, "record")
	g.WaitFlowing(t, others...)
	meanwhile()
	g.WaitFlowing(t, others...)
	began := time.Now()
	g.Run(t, "seek", g.SeekFlags(p, 2)...)
	g.WaitFlowing(t, others...)
	for _, m := range g.Monitors {
		m.WaitWithin(t, p, began, 2, 2)
	}
	g.CheckUnread(t, p, time.Time{}, pausedAt, NoLimit)
	g.CheckUnread(t, p, began, 0, NoLimit)
	g.Run(t, "resume", g.Topic(p))
	g.CheckReplayed(t, p, began, 2)
}

// Poison writes a record with the given value at the committed offset of a partition, and waits until it is read.
func (g *LiveGroup) Poison(t *testing.T, p int, value string) Read {
	t.Helper()
	g.Feeding.Lock()
	defer g.Feeding.Unlock()
	g.WaitCommitted(t)
	began := time.Now()
	offset := g.Append(t, p, 1, value)
	g.WaitRead(t, p, began, offset, offset+1)
	return g.Reads(p, began)[0]
}
