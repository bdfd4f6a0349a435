package command

import (
	"encoding/json"
	"slices"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// Version 0.9.0 refuses a command without targets, and must refuse one whose meaning it does not know.
func TestOnlyNewSidecarsFindTheTargetsOfAResume(t *testing.T) {
	sent := &group.Command{Action: group.ResumeAction, Targets: []group.Target{{Topic: "t"}}, Ends: []group.PauseRef{}}
	value := *ControlRequest("g", sent, false).Resources[0].Configs[0].Value

	var old group.Command
	if err := json.Unmarshal([]byte(value), &old); err != nil || len(old.Targets) > 0 {
		t.Errorf("0.9.0 reads %+v (%v), want no targets", old, err)
	}
	if got, err := DecodeControl(value); err != nil || !slices.Equal(got.Targets, sent.Targets) || got.Ends == nil {
		t.Errorf("got %+v (%v), want %+v", got, err, sent)
	}
}
