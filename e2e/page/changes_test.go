//go:build e2e

package page_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
)

// The history is missing at first, then has an undo, and then has lost it.
func TestOpenPageFollowsTheHistory(t *testing.T) {
	var requests atomic.Int32
	history := func(p *admin.Probe) {
		p.History = func(_ context.Context, id string) (*lag.CommitHistory, error) {
			h := &lag.CommitHistory{Group: id}
			switch requests.Add(1) {
			case 1:
				return nil, admin.ErrNoGroup
			case 2:
				at := time.Now().Add(-time.Minute)
				h.Events = []group.Event{{Action: group.SeekAction, At: at, Author: group.Author{Command: "undo"}}}
			}
			return h, nil
		}
	}

	var seen struct {
		Name, Legend string
		Seconds      float64
	}
	browse(t, &seen, "changes.js", serve(t, overview, func() *report.List { return &report.List{} }, history))
	if seen.Name != "a  b" || !strings.Contains(seen.Legend, "\u00a0undo") || seen.Seconds >= 60 {
		t.Errorf("got %+v, want the name with both spaces, and an undo in the legend within a minute", seen)
	}
}
