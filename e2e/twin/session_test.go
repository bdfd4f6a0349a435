//go:build e2e

package twin

import (
	"flag"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

var sessions = flag.String("sessions", "30s", "the session timeouts that TestShortSessionSurvives tries, with commas")

// docs/performance.md#short-sessions names the shortest session timeout with which no running consumer loses its membership.
func TestShortSessionSurvives(t *testing.T) {
	rig.LongOnly(t, "it waits for several sessions to expire")
	type variant struct {
		library string
		session time.Duration
	}
	variants := map[string]variant{}
	for text := range strings.SplitSeq(*sessions, ",") {
		session, err := time.ParseDuration(text)
		rig.Check(t, err)
		for library := range rig.Apps() {
			variants[library+"-"+text] = variant{library, session}
		}
	}

	k := startKafka(t)
	rig.RunEach(t, variants, *atOnce, func(t *testing.T, _ string, v variant) {
		w := newTwin(t, k, currentBinary(t), v.library+" cooperative 3; start 0; wait 5; start")
		w.alone.session = v.session
		w.sidecars.session = v.session
		w.play()

		// Pod 0 has started first, so its sidecar is the active one.
		w.expectSurvivors(3, "crash-sidecar 1; wait 10")
		w.expectSurvivors(1, "vanish 0 1")
		for _, problem := range w.compare(w.outcomes()) {
			t.Error("with sidecars,", problem)
		}
	})
}

// expectSurvivors plays further steps, and checks how many members keep their id behind the sidecars.
func (w *twin) expectSurvivors(want int, steps string) {
	before := w.sidecars.memberIDs()
	w.steps = parseSteps(w.t, steps, w.pods)
	w.play()

	survivors := slices.DeleteFunc(w.sidecars.memberIDs(), func(id string) bool { return !slices.Contains(before, id) })
	if len(survivors) != want {
		w.t.Errorf("%d members survive %q, want %d", len(survivors), steps, want)
	}
}

// memberIDs describes the group through the last pod's sidecar.
func (s *side) memberIDs() (ids []string) {
	groups, err := rig.NewAdmin(s.t, s.current[s.pods-1].sidecar.Addr()).DescribeGroups(s.t.Context(), s.name)
	rig.Check(s.t, err)
	for _, member := range groups[s.name].Members {
		ids = append(ids, member.MemberID)
	}
	return ids
}
