package admin_test

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
)

// What follows "--" is a group's id, so the flag cannot be appended.
func TestReleasesSayWhereExecuteIsAFlag(t *testing.T) {
	h := lag.CommitHistory{Group: "-dash", Now: time.Now()}
	h.AddReleases([]group.Release{{Joined: h.Now, Complete: true}}, nil)
	h.SuggestUndos(nil)

	var out strings.Builder
	if err := admin.WriteChanges(&out, nil, h.Releases); err != nil {
		t.Fatal(err)
	}
	if !strings.HasPrefix(out.String(), "RELEASE") {
		t.Errorf("without events, the releases do not come first:\n%s", &out)
	}
	place := regexp.MustCompile(`add --execute after ([\w-]+)`).FindStringSubmatch(out.String())
	flags, _, _ := strings.Cut(h.Releases[0].Undo, " -- ")
	if place == nil || !strings.Contains(flags, place[1]) {
		t.Errorf("the table names no place for --execute among the flags:\n%s", &out)
	}
}

func TestGroupWithoutChangesPointsToItsCommits(t *testing.T) {
	var out strings.Builder
	if err := admin.WriteChanges(&out, nil, nil); err != nil || !strings.Contains(out.String(), "without --events") {
		t.Errorf("got %q, %v", &out, err)
	}
}
