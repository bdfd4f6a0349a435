package admin_test

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
)

func TestHistoryOfEventsIncludesThoseOfOtherTools(t *testing.T) {
	probe, now := healthy(), time.Now()
	probe.History = func(_ context.Context, id string) (*lag.CommitHistory, error) {
		return &lag.CommitHistory{
			Group:    id,
			Commits:  []group.Commit{{Topic: "t", Offset: -1, At: now}, {Topic: "t", Offset: 7, At: now.Add(-time.Hour)}},
			Events:   []group.Event{{Action: group.PauseAction, At: now.Add(-time.Minute)}},
			Releases: []lag.Release{{Release: group.Release{ReleaseID: group.ReleaseID{Name: "v2"}, Joined: now}}},
		}, nil
	}
	_, base := serve(t, probe)

	var got lag.CommitHistory
	_, body := get(t, base+"/history/g?events&format=json")
	if err := json.Unmarshal([]byte(body), &got); err != nil {
		t.Fatal(err)
	}
	hasBothEvents := len(got.Events) == 2 && got.Events[0].Action == group.DeleteAction
	if !hasBothEvents || len(got.Commits) > 0 || len(got.Releases) != 1 {
		t.Errorf("got %s, want a deletion, a pause, a release and no commits", body)
	}
	if _, text := get(t, base+"/history/g?events"); !strings.Contains(text, "delete") || !strings.Contains(text, "v2") {
		t.Errorf("got %s, want the deletion and the release", text)
	}
}
