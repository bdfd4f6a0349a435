package group

import (
	"testing"
	"time"
)

// began reports where a member began in the first partition.
func (w *releaseWorld) began(member string, offset int64) {
	w.state.NoteBeginnings(w.now, member, []TopicBeginnings{
		{Group: "g", Client: member, Topic: "t", TopicID: w.topic.id, Offsets: map[int32]int64{0: offset}},
	})
}

func TestSpanStartsAtTheBeginning(t *testing.T) {
	for want, steps := range map[string]func(*releaseWorld){
		"v1 100-150": func(w *releaseWorld) {
			w.began("a", 100)
			w.failOver()
			w.heartbeat("a")
			w.commit("a", 150)
		},
		"v1 100-160": func(w *releaseWorld) {
			w.commit("a", 150)
			w.began("a", 100)
			w.commit("a", 160)
		},
		"v1 100-170": func(w *releaseWorld) {
			w.began("a", 100)
			w.leave("a")
			w.join("b", "v1")
			w.began("b", 120)
			w.commit("b", 170)
		},
		"v1 start 50-50": func(w *releaseWorld) {
			w.began("a", 100)
			w.commit("a", 50)
			w.began("a", 100)
		},
		"v1 start 150-150": func(w *releaseWorld) {
			w.began("a", noOffset)
			w.began("stranger", 100)
			w.commit("a", 150)
		},
		"v1 (0-130) uncommitted from 100": func(w *releaseWorld) {
			w.began("a", 100)
			w.leave("a")
			w.commit("", 130)
		},
	} {
		w := newReleaseWorld(t)
		w.join("a", "v1")
		steps(w)
		w.expectWork(want)
	}
}

// The new owner may have another auto.offset.reset, and a sidecar that reports nothing.
func TestOnlyThePresentReadersRecentBeginningCounts(t *testing.T) {
	w := newReleaseWorld(t)
	expect := func(want int64) {
		t.Helper()
		beginnings := w.state.Beginnings(w.now, "g", w.topic)
		if got := beginnings.in(Partition{Topic: "t"}).Offset; got != want {
			t.Errorf("the beginning is %d, want %d", got, want)
		}
	}

	w.join("a", "v1")
	w.began("a", 100)
	expect(100)

	w.leave("a")
	w.join("b", "v2")
	expect(noOffset)

	w.began("b", 120)
	expect(120)

	w.now = w.now.Add(beginningLifetime + time.Second)
	expect(noOffset)
}
