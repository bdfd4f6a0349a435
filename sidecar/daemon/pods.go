package daemon

import (
	"net"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/replicate"
)

// podNamer returns a function that names a client's pod. A client that connects over loopback has its sidecar's address
// as its host (proxy.Config.Host), and so has a client in the same pod that the upstream cluster describes.
func podNamer(members []replicate.MemberInfo) report.PodNamer {
	byHost := map[string][]replicate.MemberInfo{}
	for _, m := range members {
		if host, _, err := net.SplitHostPort(m.PeerAddr); err == nil {
			byHost[host] = append(byHost[host], m)
		}
	}
	return func(host string, at time.Time) string {
		// Kubernetes reuses addresses, so the last sidecar that had started by then applies.
		var last replicate.MemberInfo
		running := 0
		for _, m := range byHost[host] {
			if m.State == "alive" {
				running++
			}
			if !m.Started.After(at) && m.Started.After(last.Started) {
				last = m
			}
		}
		if running > 1 { // pods on the host's network share an address
			return ""
		}
		return last.Pod
	}
}

// addPods names the pods of a group's members.
func (s *Sidecar) addPods(d *group.Description) {
	if d.Control != nil {
		d.Control.Removed = slices.Clone(d.Control.Removed) // it is shared with the event loop
	}
	r := report.Report{Description: group.Description{Members: d.Members, Control: d.Control}, Now: time.Now()}
	r.AddPods(podNamer(s.node().Members()))
}
