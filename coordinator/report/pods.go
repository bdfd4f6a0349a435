package report

import (
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// PodNamer returns the name of the Kubernetes pod that had a client's host address at the given time, or "" if that is
// not known.
type PodNamer func(host string, at time.Time) string

// AddPods names the pod of every client in the report. Call it before Explain.
func (r *Report) AddPods(podAt PodNamer) {
	for i := range r.Members {
		r.Members[i].Pod = podAt(r.Members[i].Host, r.Now)
	}
	for _, names := range [][]group.MemberName{r.control().Holding, r.control().Removed, r.DirectMembers} {
		for i := range names {
			names[i].Pod = podAt(names[i].Host, r.Now)
		}
	}
	podAt.addToCauses(r.Causes, r.Now)
	podAt.addToEvents(r.Rebalances, r.Refusals)
}

// AddPods names the pod of every client in the list.
func (all *List) AddPods(podAt PodNamer) {
	for _, g := range all.Groups {
		if g.Refused != nil {
			g.Refused.Pod = podAt(g.Refused.Host, g.Refused.At)
		}
	}
	podAt.addToEvents(all.Rebalances, all.Refusals)
	explainRebalances(all.Rebalances)
}

func (podAt PodNamer) addToEvents(rebalances []group.Rebalance, refusals []Refusal) {
	for _, r := range rebalances {
		podAt.addToCauses(r.Causes, r.Ended)
		if r.Last != nil {
			r.Last.Pod = podAt(r.Last.Host, r.Ended)
		}
	}
	for i, f := range refusals {
		refusals[i].Pod = podAt(f.Host, f.At)
	}
}

func (podAt PodNamer) addToCauses(causes []group.Cause, at time.Time) {
	for _, c := range causes {
		for i, m := range c.Members {
			c.Members[i].Pod = podAt(m.Host, at)
		}
	}
}
