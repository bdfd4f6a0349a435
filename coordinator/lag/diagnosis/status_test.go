package diagnosis

import (
	"slices"
	"testing"
)

// A new status also needs a number in package tracing, or its groups vanish from offset_sidecar_group_status.
func TestStatusNamesAreStable(t *testing.T) {
	want := []string{"", "idle", "moving", "paused", "behind", "uncommitted", "unread", "stalled"}
	if !slices.Equal(statusNames[:], want) {
		t.Errorf("got %q, want %q", statusNames, want)
	}
}
