package soak

import (
	"sync"
	"testing"
	"time"
)

// seekGuard is how long after a consumer has followed a live seek its commits may be held back.
const seekGuard = time.Minute

// rewind is a live seek to an earlier offset. It knows which commits may be acknowledged without being stored: those
// that could come from a consumer's old position. See "How a live seek works" in the manual.
type rewind struct {
	mu          sync.Mutex
	target      int64
	oldPosition int64     // at the lowest
	succeeded   bool      // the command has
	followedAt  time.Time // the first commit after that
}

func (r *rewind) succeed() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.succeeded = true
}

// noteCommit records an acknowledged commit, and reports whether it must have been stored.
func (r *rewind) noteCommit(offset int64, sent time.Time) (isStored bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.succeeded && r.followedAt.IsZero() {
		r.followedAt = sent
	}

	// Until the command has succeeded it may be repeated, which makes any commit an old position.
	if !r.succeeded {
		if offset > r.target {
			r.oldPosition = min(r.oldPosition, offset)
		}
		return false
	}

	isReplaying := r.target <= offset && offset < r.oldPosition
	return isReplaying || sent.Sub(r.followedAt) > seekGuard
}

func TestRewindExcusesOnlyCommitsFromTheOldPosition(t *testing.T) {
	r := &rewind{target: 10, oldPosition: 30}
	if r.noteCommit(25, time.Unix(0, 0)) {
		t.Error("a commit during the command must be excused")
	}

	r.succeed()
	for _, c := range []struct {
		offset, second int64
		isStored       bool
	}{{15, 1, true}, {25, 2, false}, {31, 60, false}, {32, 62, true}} {
		if got := r.noteCommit(c.offset, time.Unix(c.second, 0)); got != c.isStored {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}
