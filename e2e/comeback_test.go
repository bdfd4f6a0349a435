//go:build e2e

package e2e

import (
	"syscall"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

// TestAConsumerThatComesBackTakesItsOwnPlace: it is killed and started again, with either protocol, and its group goes on although
// its session has not ended. The first is behind the active sidecar, and leads a classic group; the second is behind another.
// A third with their client id takes nobody's place.
func TestAConsumerThatComesBackTakesItsOwnPlace(t *testing.T) {
	k := kafka(t, lab.Newest, 1)
	c := sidecars(t, k, 3, 3, endlessSessions...)
	near := active(t, c)
	far := others(c, near)[0]
	both := map[string]client{}
	for name, speaker := range speakers() {
		for _, flavour := range []string{kip848, "eager"} {
			// A sidecar tells processes apart by their client ids: those of other groups are not to count.
			both[name+"-"+flavour] = speaker.as(flavour, endlessClassic, "E2E_CLIENT_ID="+name+"-"+flavour)
		}
	}
	together(t, "back", crews(t, k, both, near.Addr(), "back"), func(t *testing.T, g *crew) {
		kind := "classic"
		if g.client.flavour == kip848 {
			kind = "consumer"
		}
		fellow := g.client
		if fellow.name == "java" && !long { // which is slow to start
			fellow = speakers()["franz-go"].as(fellow.flavour, fellow.env...)
		}
		g.a = g.joinAs(t, fellow, near.Addr())
		g.rests(t, kind, g.a)
		g.b = g.joinAs(t, g.client, far.Addr())
		g.rests(t, kind, g.a, g.b)
		g.more(t, false)

		// restart says whether the other member has noticed.
		restart := func(m **member, behind *lab.Sidecar, other *member) bool {
			told := len(other.changes())
			g.silence(t, *m, syscall.SIGKILL)
			*m = g.joinAs(t, (*m).client, behind.Addr())
			g.rests(t, kind, g.a, g.b)
			g.more(t, false)
			return len(other.changes()) != told
		}
		if restart(&g.b, far, g.a) {
			t.Error("the first member had a rebalance when the second came back")
		}
		if restart(&g.a, near, g.b) && kind == "consumer" {
			t.Error("the second member had a rebalance when the first came back")
		}

		twin := g.joinAs(t, fellow, far.Addr())
		g.rests(t, kind, g.a, g.b, twin)
		g.more(t, false)
	})
}
