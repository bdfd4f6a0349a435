package rig

import (
	"errors"
	"testing"

	"github.com/anishathalye/porcupine"
)

// This tests the linearizability checker itself, with small histories that it must accept or reject.
func TestRegisterModelDetectsViolations(t *testing.T) {
	commit := func(h *History, conn int, ordinal int32, offset, sent int64, err error) {
		h.recordCommit("k", call{commit: true, offset: offset, conn: conn, ordinal: ordinal}, sent, err)
	}
	for name, c := range map[string]struct {
		record func(h *History)
		want   porcupine.CheckResult
	}{
		"a commit is seen": {func(h *History) {
			commit(h, 1, 1, 5, h.now(), nil)
			h.recordFetch("k", call{}, h.now(), 5)
		}, porcupine.Ok},
		"a commit is lost": {func(h *History) {
			commit(h, 1, 1, 5, h.now(), nil)
			h.recordFetch("k", call{}, h.now(), -1)
		}, porcupine.Illegal},
		"a stale offset is read": {func(h *History) {
			commit(h, 1, 1, 5, h.now(), nil)
			commit(h, 2, 1, 6, h.now(), nil)
			h.recordFetch("k", call{}, h.now(), 5)
		}, porcupine.Illegal},
		"a commit of unknown outcome is seen late": {func(h *History) {
			commit(h, 1, 1, 5, h.now(), errors.New("broken"))
			h.recordFetch("k", call{}, h.now(), -1)
			h.recordFetch("k", call{}, h.now(), 5)
		}, porcupine.Ok},
		"a commit of unknown outcome appears and disappears": {func(h *History) {
			commit(h, 1, 1, 5, h.now(), errors.New("broken"))
			h.recordFetch("k", call{}, h.now(), 5)
			h.recordFetch("k", call{}, h.now(), -1)
		}, porcupine.Illegal},
		"two in flight, the second wins": {func(h *History) {
			at := h.now()
			commit(h, 1, 1, 5, at, nil)
			commit(h, 1, 2, 6, at, nil)
			h.recordFetch("k", call{}, h.now(), 6)
		}, porcupine.Ok},
		"two in flight, the first wins": {func(h *History) {
			at := h.now()
			commit(h, 1, 1, 5, at, nil)
			commit(h, 1, 2, 6, at, nil)
			h.recordFetch("k", call{}, h.now(), 5)
		}, porcupine.Illegal},
		"the first is executed again": {func(h *History) {
			commit(h, 1, 1, 5, h.now(), nil)
			commit(h, 2, 1, 6, h.now(), nil)
			h.recordFetch("k", call{}, h.now(), 6)
			h.recordFetch("k", call{}, h.now(), 5)
		}, porcupine.Illegal},
	} {
		h := newHistory()
		c.record(h)
		if got := porcupine.CheckOperationsTimeout(registerModel, h.operations("k"), 0); got != c.want {
			t.Errorf("%s: %s", name, got)
		}
	}
}
