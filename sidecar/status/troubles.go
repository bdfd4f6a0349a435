package status

import (
	"slices"
	"strconv"
)

// Troubles returns a line for each thing that has failed, as far as this sidecar knows. A risk that comes from the
// deployment, such as a single sidecar, is only in the summary.
func (s *Sidecar) Troubles() (troubles []string) {
	c := takeCensus(s.Members)
	if !s.hasActive() {
		troubles = append(troubles, "no sidecar is active")
	}
	for _, name := range c.dead {
		troubles = append(troubles, "voter "+name+" is down")
	}
	for _, name := range c.behind {
		troubles = append(troubles, "voter "+name+" is not in sync")
	}
	if c.hasOtherUpstream() {
		troubles = append(troubles, "the active sidecar uses a different upstream cluster")
	}
	if ClientACLsNote(s.Members) != "" {
		troubles = append(troubles, "--client-acls is off on some sidecars")
	}

	if s.Upstream.Error != "" {
		troubles = append(troubles, "upstream: "+s.Upstream.Error)
	}
	if s.Upstream.Warning != "" {
		troubles = append(troubles, "upstream: "+s.Upstream.Warning)
	}
	if s.Upstream.OffsetsDegraded {
		troubles = append(troubles, "mirroring: "+s.Upstream.Offsets)
	}
	return troubles
}

// hasOtherUpstream reports whether this sidecar and the active one are known to use different upstream clusters.
func (c *census) hasOtherUpstream() bool {
	return c.localUpstream != "" && c.activeUpstream != "" && c.localUpstream != c.activeUpstream
}

// IsReady reports whether the sidecar's /readyz passes. isStrict is its --strict-ready.
func (s *Sidecar) IsReady(isStrict bool) bool {
	if s.Draining || !isStrict {
		return !s.Draining
	}

	lacksPort := func(b Broker) bool { return s.Upstream.Listeners[strconv.Itoa(int(b.ID))] == "" }
	reachesBrokers := s.Upstream.Error == "" && len(s.Upstream.Brokers) > 0
	return s.hasActive() && reachesBrokers && !slices.ContainsFunc(s.Upstream.Brokers, lacksPort)
}

func (s *Sidecar) hasActive() bool { return s.Active || s.ActiveNode != "" }
