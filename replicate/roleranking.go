package replicate

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/replicate/gossip"
)

// roleplan.go decides which change of roles is due. This file ranks the nodes that could take a role.

// candidates returns the standbys that are not leaving and have been ready for at least stable, best first.
func (v *roleView) candidates(stable time.Duration) []*roleNode {
	found := v.filter(standby, func(n *roleNode) bool {
		return n.state == gossip.Alive && n.ready && v.age(n.readySince) >= stable
	})
	slices.SortFunc(found, v.compareAsVoter)
	return found
}

// compareAsVoter orders nodes from best voter to worst. It prefers anchors, then nodes that leave the votes to the
// majority's revision, the newest revision, the best placementScore, the newest version (older ones are about to be
// replaced), and finally the longest-standing member.
func (v *roleView) compareAsVoter(a, b *roleNode) int {
	return cmp.Or(
		boolCompare(b.anchor, a.anchor),
		cmp.Compare(a.scoreAdded.excess, b.scoreAdded.excess),
		boolCompare(b.currentRevision, a.currentRevision),
		b.score.compare(a.score),
		b.scoreAdded.compare(a.scoreAdded),
		compareVersions(b.version, a.version),
		a.stateSince.Compare(b.stateSince),
		cmp.Compare(a.id, b.id),
	)
}

// compareAsStandby orders forwarders from best standby to worst. Those that never failed verification come first, so
// that an unreachable zone does not hold up the rest.
func (v *roleView) compareAsStandby(a, b *roleNode) int {
	return cmp.Or(cmp.Compare(a.lastExclusion, b.lastExclusion), v.compareAsVoter(a, b))
}

// placementScore rates a set of voters. The fields are in order of importance, and higher is better, except for excess.
type placementScore struct {
	anchors         int // voters that are anchors
	excess          int // voters inMinority, beyond minorityVotes
	zones, machines int // distinct zones and machines
	nonSpot         int // voters not on spot machines
}

func (w placementScore) compare(o placementScore) int {
	return cmp.Or(
		cmp.Compare(w.anchors, o.anchors),
		cmp.Compare(o.excess, w.excess),
		cmp.Compare(w.zones, o.zones),
		cmp.Compare(w.machines, o.machines),
		cmp.Compare(w.nonSpot, o.nonSpot),
	)
}

func (v *roleView) scoreOf(voters []*roleNode) (w placementScore) {
	minority := 0
	for i, n := range voters { // there are at most six
		before := voters[:i]
		if n.anchor {
			w.anchors++
		}
		if n.inMinority {
			minority++
		}
		if !n.spot {
			w.nonSpot++
		}
		if !slices.ContainsFunc(before, func(o *roleNode) bool { return o.zone == n.zone }) {
			w.zones++
		}
		if !slices.ContainsFunc(before, func(o *roleNode) bool { return o.zone == n.zone && o.machine == n.machine }) {
			w.machines++
		}
	}
	w.excess = max(0, minority-v.minorityVotes)
	return w
}

// scoreWith returns two scores for making n a voter. added is the score with n added. best is the highest score with n
// replacing another voter, or equal to added if more voters are wanted.
func (v *roleView) scoreWith(voters []*roleNode, n *roleNode, wanted int) (best, added placementScore) {
	voters = append(without(voters, n.id), n)
	added = v.scoreOf(voters)
	if len(voters) <= wanted {
		return added, added
	}
	last := len(voters) - 1
	for i := range last {
		voters[i], voters[last] = voters[last], voters[i]
		if w := v.scoreOf(voters[:last]); i == 0 || w.compare(best) > 0 {
			best = w
		}
		voters[i], voters[last] = voters[last], voters[i]
	}
	return best, added
}

// without returns a copy of nodes without id.
func without(nodes []*roleNode, id string) []*roleNode {
	return slices.DeleteFunc(slices.Clone(nodes), func(n *roleNode) bool { return n.id == id })
}

func boolCompare(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}

// compareVersions compares versions part by part: numerically where both parts are numbers, and otherwise as text.
// Builds before 0.4.0 report a commit or "devel" instead, which has no dot and counts as older.
func compareVersions(a, b string) int {
	if c := boolCompare(strings.Contains(a, "."), strings.Contains(b, ".")); c != 0 {
		return c
	}
	return slices.CompareFunc(strings.FieldsFunc(a, isDot), strings.FieldsFunc(b, isDot), func(a, b string) int {
		x, errX := strconv.Atoi(strings.TrimPrefix(a, "v"))
		y, errY := strconv.Atoi(strings.TrimPrefix(b, "v"))
		if errX != nil || errY != nil {
			return cmp.Compare(a, b)
		}
		return cmp.Compare(x, y)
	})
}

func isDot(r rune) bool { return r == '.' || r == '-' || r == '+' }
