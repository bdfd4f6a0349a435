package daemon

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/status"
	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/offset-sidecar/offset-sidecar/phrase"
	"github.com/offset-sidecar/offset-sidecar/upstream"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// probe is what the HTTP servers ask of this sidecar.
func (s *Sidecar) probe() admin.Probe {
	return admin.Probe{
		Started: func() []admin.Check { return []admin.Check{s.checkListeners()} },
		Ready:   s.ready,
		Alive:   s.coordinatorAlive,
		Status:  func() any { return s.Status() },
		Members: func() any { return s.Members() },
		Glance:  func() any { return s.glance() },
		Groups:  s.reports,
		Group:   s.report,
		History: s.past,
		Trail:   s.trail,
		Metrics: s.telemetry,
		Actions: admin.Actions{Handover: s.handover, Shutdown: s.ask, Trace: s.traceGroup, Quit: s.config.Admin.Quit},

		CommandLine: settings.RedactArgs(os.Args),
	}
}

// ready is what /readyz shows, and the metric offset_sidecar_ready. Without --strict-ready only what is this sidecar's own
// decides: it serves data without a coordinator, and groups without an upstream, and to take all sidecars out of service
// because of either would make an outage of it.
func (s *Sidecar) ready() []admin.Check {
	checks := []admin.Check{s.checkListeners(), s.checkDraining(), s.checkCoordinator(), s.checkUpstream(), s.checkBrokerListeners()}
	for i := range checks {
		checks[i].Decides = checks[i].Decides || s.config.Admin.StrictReady
	}
	return checks
}

// checkListeners is well as long as this process serves: the listeners are bound before and closed after the pages.
func (s *Sidecar) checkListeners() admin.Check {
	return admin.Check{Name: "listeners", OK: true, Decides: true, Detail: "clients connect to " + s.Addr()}
}

func (s *Sidecar) checkDraining() admin.Check {
	c := admin.Check{Name: "not draining", OK: !s.draining.Load(), Decides: true}
	if !c.OK {
		c.Detail = "the sidecar is stopping and waits for its clients to go"
	}
	return c
}

func (s *Sidecar) checkCoordinator() admin.Check {
	if status := s.coordinator.Status(); status.Active {
		return admin.Check{Name: "coordinator", OK: true, Detail: fmt.Sprintf("active here, in term %d", status.Term)}
	}
	for _, m := range status.MembersOf(s.node.Members(), s.node.ID()) {
		if m.Active && !m.Self {
			return admin.Check{Name: "coordinator", OK: true, Detail: "active at " + status.ShortID(m.ID)}
		}
	}
	return admin.Check{Name: "coordinator", Detail: "none is active: group calls wait, data is served"}
}

func (s *Sidecar) checkUpstream() admin.Check {
	known := s.upstream.Brokers()
	if err := s.upstream.Err(); err != nil {
		return admin.Check{Name: "upstream", Detail: err.Error()}
	}
	if len(known.Brokers) == 0 {
		return admin.Check{Name: "upstream", Detail: "has not been reached yet"}
	}
	return admin.Check{Name: "upstream", OK: true, Detail: fmt.Sprintf("%s, last asked %v ago", phrase.Quantity(len(known.Brokers), "broker"), time.Since(known.At).Round(time.Second))}
}

// checkBrokerListeners finds brokers that clients cannot reach, as another process holds their ports.
func (s *Sidecar) checkBrokerListeners() admin.Check {
	bound, missing := s.proxy.Addrs(), []string{}
	for _, b := range s.upstream.Brokers().Brokers {
		if bound[b.ID] == "" {
			missing = append(missing, strconv.Itoa(int(b.ID)))
		}
	}
	c := admin.Check{Name: "broker listeners", OK: len(missing) == 0, Detail: phrase.Quantity(len(bound), "broker")}
	if !c.OK {
		c.Detail = "no port for broker " + strings.Join(missing, ", ") + ": the log says why"
	}
	return c
}

// coordinatorAlive is the check of /livez: the coordinator's loop takes a request and gives it back. It is meant for a
// term that never is, so that the answer does not depend on who is active or on the disk. Only a restart brings back a
// loop that has ended.
func (s *Sidecar) coordinatorAlive() error {
	if err := s.coordinatorErr(); err != nil {
		return errors.New("the coordinator has stopped: " + err.Error())
	}
	taken := make(chan struct{})
	s.coordinator.Submit(&coordinator.Request{
		Body: kmsg.NewPtrHeartbeatRequest(), Done: func(kmsg.Response, error) { close(taken) },
	})
	<-taken
	return nil
}

// Status describes the sidecar as it is now.
func (s *Sidecar) Status() status.Sidecar {
	active, known := s.coordinator.Status(), s.upstream.Brokers()
	up := status.Upstream{Seeds: s.config.Upstream.Seeds, Offsets: s.coordinator.OffsetsUpstream(), ClusterID: known.ClusterID, Brokers: []status.Broker{}, Listeners: map[string]string{}}
	if !known.At.IsZero() {
		up.AskedAt = &known.At
	}
	if up.Unprotected = []mirror.Unprotected{}; s.mirror != nil {
		some, n := s.mirror.Unprotected()
		up.Unprotected, up.UnprotectedCount = append(up.Unprotected, some...), n
	}
	s.addUpstreamProblems(&up, active.Active)
	for _, b := range known.Brokers {
		up.Brokers = append(up.Brokers, status.Broker{ID: b.ID, Addr: fmt.Sprintf("%s:%d", b.Host, b.Port)})
	}
	addrs := s.proxy.Addrs()
	for _, id := range slices.Sorted(maps.Keys(addrs)) {
		up.Listeners[strconv.Itoa(int(id))] = addrs[id]
	}
	shown := map[string]string{}
	for name, o := range s.config.Shown() {
		shown[name] = o.Value
	}
	node, members := s.node.Status(), status.MembersOf(s.node.TrackedMembers(), s.node.ID())
	return status.Sidecar{
		Summary: status.Summarize(members, node.Waiting, s.config.Peers.AutoRecover), ClusterID: node.ClusterID, Role: node.Role, ActiveNode: status.ActiveOf(members), Gossip: cmp.Or(node.GossipAddr, "off"), Peer: cmp.Or(node.PeerAddr, "off"),
		Version: s.config.Version, Cluster: s.config.Cluster, NodeID: s.node.ID(), UptimeSeconds: int64(time.Since(s.opened).Seconds()),
		DataDir: s.config.DataDir, Active: active.Active, Term: active.Term, Draining: s.draining.Load(),
		Listen: s.Addr(), HTTP: addrOf(s.health), Admin: addrOf(s.pages), Upstream: up, Members: members, Settings: shown, Metrics: s.metrics.Snapshot(),
	}
}

// addUpstreamProblems adds what is wrong with the upstream cluster, the consequence for offsets, and the fix.
func (s *Sidecar) addUpstreamProblems(up *status.Upstream, active bool) {
	mirrors := active && s.mirror != nil && s.config.Mirror.Modes.Any()
	up.OffsetsDegraded = mirrors && s.mirror.Degraded()
	if err := s.upstream.DecodeErr(); err != nil {
		up.Warning, up.Hint = err.Error(), upstream.Hint(err)
	}
	err := s.upstream.Err()
	if err == nil {
		return
	}
	up.Error, up.Hint = err.Error(), upstream.Hint(err)
	switch {
	case errors.Is(err, upstream.ErrLoginRequired) && s.config.Mirror.Modes.Any():
		up.Offsets, up.OffsetsDegraded = "ignored: the sidecar has no login, so groups ignore their existing offsets", true
	case mirrors:
		up.Offsets, up.OffsetsDegraded = "not imported or mirrored while requests to the upstream cluster fail", true
	}
}

// glance is the status without what changes all the time: a dashboard is told of changes.
func (s *Sidecar) glance() status.Sidecar {
	status := s.Status()
	status.UptimeSeconds, status.Upstream.AskedAt, status.Settings, status.Metrics = 0, nil, nil, nil
	for i := range status.Members {
		m := &status.Members[i]
		m.LastContactMS = nil
		if m.InSync != nil && *m.InSync { // what is on its way is no news
			m.Lag = nil
		}
	}
	return status
}

// Members describes the cluster as this sidecar sees it now.
func (s *Sidecar) Members() status.Members {
	node, members := s.node.Status(), status.MembersOf(s.node.TrackedMembers(), s.node.ID())
	return status.Members{Summary: status.Summarize(members, node.Waiting, s.config.Peers.AutoRecover), Cluster: s.config.Cluster, ClusterID: node.ClusterID, Term: node.Term, Members: members}
}
