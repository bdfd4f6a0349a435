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
	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/sidecar/status"
	"github.com/offset-sidecar/offset-sidecar/upstream"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// probe returns the callbacks for the HTTP servers.
func (s *Sidecar) probe() admin.Probe {
	return admin.Probe{
		Started:         func() []admin.Check { return []admin.Check{s.checkListeners()} },
		Ready:           s.readinessChecks,
		Joined:          s.checkJoined,
		ConsumersJoined: s.checkConsumers,
		Consumers:       s.consumerProbe().Check,
		Alive:           s.coordinatorAlive,
		Status:          func() any { return s.Status() },
		Members:         func() any { return s.Members() },
		Overview:        func() any { return s.dashboardStatus() },
		Groups:          s.groupReports,
		Group:           s.groupReport,
		History:         s.commitHistory,
		LagHistory:      s.lagHistory,
		Peek:            s.peek,
		Metrics:         s.telemetry,
		Actions: admin.Actions{
			StepDown: s.stepDownOnRequest,
			Shutdown: s.requestStop,
			Trace:    s.traceGroup,
			Quit:     s.config.Admin.Quit,
		},

		CommandLine: settings.RedactArgs(os.Args),
	}
}

// readinessChecks returns the checks behind /readyz and the offset_sidecar_ready metric. Without --strict-ready, only
// local checks affect readiness. A sidecar serves data without a coordinator and groups without an upstream, so making
// every sidecar unready for either would cause a full outage.
func (s *Sidecar) readinessChecks() []admin.Check {
	checks := []admin.Check{
		s.checkListeners(),
		s.checkDraining(),
		s.checkCoordinator(),
		s.checkUpstream(),
		s.checkBrokerListeners(),
	}
	for i := range checks {
		checks[i].Critical = checks[i].Critical || s.config.Admin.StrictReady
	}
	return checks
}

// checkListeners always passes: the client listeners start before the HTTP servers and close after them.
func (s *Sidecar) checkListeners() admin.Check {
	return admin.Check{Name: "listeners", OK: true, Critical: true, Detail: "clients connect to " + s.Addr()}
}

func (s *Sidecar) checkDraining() admin.Check {
	c := admin.Check{Name: "not draining", OK: !s.draining.Load(), Critical: true}
	if !c.OK {
		c.Detail = "shutting down, waiting for clients to disconnect"
	}
	return c
}

func (s *Sidecar) checkCoordinator() admin.Check {
	if status := s.coordinator().Status(); status.Active {
		detail := fmt.Sprintf("this sidecar is active (term %d)", status.Term)
		return admin.Check{Name: "coordinator", OK: true, Detail: detail}
	}
	for _, m := range status.MembersOf(s.node().Members(), s.node().ID()) {
		if m.Active && !m.Self {
			return admin.Check{Name: "coordinator", OK: true, Detail: "sidecar " + m.Name() + " is active"}
		}
	}
	return admin.Check{Name: "coordinator", Detail: status.NoActiveSidecar}
}

func (s *Sidecar) checkUpstream() admin.Check {
	metadata := s.upstream.Brokers()
	if err := s.upstream.Err(); err != nil {
		return admin.Check{Name: "upstream", Detail: err.Error()}
	}
	if len(metadata.Brokers) == 0 {
		return admin.Check{Name: "upstream", Detail: "not connected yet"}
	}
	detail := fmt.Sprintf("%s, metadata refreshed %v ago",
		phrase.Quantity(len(metadata.Brokers), "broker"), time.Since(metadata.At).Round(time.Second))
	return admin.Check{Name: "upstream", OK: true, Detail: detail}
}

// checkBrokerListeners reports brokers that clients cannot reach because another process holds their local ports.
func (s *Sidecar) checkBrokerListeners() admin.Check {
	bound, missing := s.proxy.Addrs(), []string{}
	for _, b := range s.upstream.Brokers().Brokers {
		if bound[b.ID] == "" {
			missing = append(missing, strconv.Itoa(int(b.ID)))
		}
	}
	c := admin.Check{Name: "broker listeners", OK: len(missing) == 0, Detail: phrase.Quantity(len(bound), "broker")}
	if !c.OK {
		c.Detail = "no port for broker " + strings.Join(missing, ", ") + "; see the log for the cause"
	}
	return c
}

// coordinatorAlive implements /livez by sending a request through the coordinator loop. The request has a term that
// never occurs, so the result depends on neither leadership nor the disk. Only a restart revives a loop that has
// exited.
func (s *Sidecar) coordinatorAlive() error {
	if err := s.core().coordinatorErr(); err != nil {
		return errors.New("the coordinator has stopped: " + err.Error())
	}
	done := make(chan struct{})
	s.coordinator().Submit(&coordinator.Request{
		Body: kmsg.NewPtrHeartbeatRequest(), Done: func(kmsg.Response, error) { close(done) },
	})
	<-done
	return nil
}

// Status returns the sidecar's current status.
func (s *Sidecar) Status() status.Sidecar {
	active, metadata := s.coordinator().Status(), s.upstream.Brokers()
	up := status.Upstream{
		Seeds:     s.config.Upstream.Seeds,
		Offsets:   s.coordinator().OffsetsUpstream(),
		ClusterID: metadata.ClusterID,
		Brokers:   []status.Broker{},
		Listeners: map[string]string{},
	}
	if !metadata.At.IsZero() {
		up.AskedAt = &metadata.At
	}
	up.Unprotected = []ownership.Unprotected{}
	if s.mirror() != nil {
		groups := s.mirror().Status()
		up.Unprotected, up.UnprotectedCount = append(up.Unprotected, groups.SomeUnprotected...), groups.Unprotected
	}
	s.addUpstreamProblems(&up, active.Active)
	for _, b := range metadata.Brokers {
		up.Brokers = append(up.Brokers, status.Broker{ID: b.ID, Addr: fmt.Sprintf("%s:%d", b.Host, b.Port)})
	}
	addrs := s.proxy.Addrs()
	for _, id := range slices.Sorted(maps.Keys(addrs)) {
		up.Listeners[strconv.Itoa(int(id))] = addrs[id]
	}
	values := map[string]string{}
	for name, o := range s.config.RedactedOrigins() {
		values[name] = o.Value
	}
	node, members := s.node().Status(), s.trackedMembers()
	return status.Sidecar{
		Summary:       s.summarize(members),
		ClusterID:     node.ClusterID,
		Pod:           s.config.Peers.Pod,
		Role:          node.Role,
		ActiveNode:    status.ActiveOf(members),
		Gossip:        cmp.Or(node.GossipAddr, "off"),
		Peer:          cmp.Or(node.PeerAddr, "off"),
		Version:       s.config.Version,
		Cluster:       s.config.Cluster,
		Scope:         s.scope(),
		NodeID:        s.node().ID(),
		UptimeSeconds: int64(time.Since(s.openedAt).Seconds()),
		DataDir:       s.config.DataDir,
		Active:        active.Active,
		Term:          active.Term,
		Draining:      s.draining.Load(),
		Listen:        s.Addr(),
		HTTP:          addrOf(s.healthListener),
		Admin:         addrOf(s.adminListener),
		Upstream:      up,
		Members:       members,
		Settings:      values,
		Metrics:       s.metrics.Snapshot(),
	}
}

// addUpstreamProblems adds what is wrong with the upstream cluster, the consequence for offsets, and the fix.
func (s *Sidecar) addUpstreamProblems(up *status.Upstream, active bool) {
	mirrors := active && s.mirror() != nil && s.config.Mirror.Modes.Any()
	up.OffsetsDegraded = mirrors && s.mirror().Degraded()
	if s.mirror() != nil {
		if conflict := s.mirror().Conflict(); conflict != nil {
			up.Warning, up.Hint = conflict.Problem(), conflict.Hint
		}
	}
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
		up.Offsets = "not imported or mirrored: the sidecar has no login, so it refuses every group that it would have to import"
		up.OffsetsDegraded = true
	case mirrors:
		up.Offsets = "not imported or mirrored while requests to the upstream cluster fail"
		up.OffsetsDegraded = true
	}
}

// overview is what the dashboard knows about this sidecar.
type overview struct {
	status.Sidecar
	PeekAllowed   bool   `json:"peek_allowed"`       // /peek serves records
	PeekCommand   string `json:"peek_command"`       // without its arguments
	DoctorCommand string `json:"doctor_command"`     // checks this sidecar
	UTCOffset     int    `json:"utc_offset_seconds"` // of the zone in which the dashboard shows times
}

// dashboardStatus returns the status without its constantly changing fields, because the dashboard is notified of every
// change.
func (s *Sidecar) dashboardStatus() overview {
	status := s.Status()
	status.UptimeSeconds = 0
	status.Upstream.AskedAt = nil
	status.Settings = nil
	status.Metrics = nil
	for i := range status.Members {
		m := &status.Members[i]
		m.LastContactMS = nil
		if m.InSync != nil && *m.InSync { // the lag of an in-sync replica is only entries in flight
			m.Lag = nil
		}
	}

	_, utcOffset := time.Now().Zone()
	return overview{
		UTCOffset:     utcOffset,
		Sidecar:       status,
		PeekAllowed:   !s.config.Proxy.CheckACLs,
		PeekCommand:   s.address().Peek().String(),
		DoctorCommand: phrase.NewCommand("doctor").With(s.address().Admin...).String(),
	}
}

// Members returns this sidecar's current view of the cluster.
func (s *Sidecar) Members() status.Members {
	node, members := s.node().Status(), s.trackedMembers()
	return status.Members{
		Summary:   s.summarize(members),
		Cluster:   s.config.Cluster,
		ClusterID: node.ClusterID,
		Term:      node.Term,
		Members:   members,
	}
}

// trackedMembers returns the cluster's sidecars for display.
func (s *Sidecar) trackedMembers() []status.Member {
	members := status.MembersOf(s.node().TrackedMembers(), s.node().ID())
	for i, m := range members {
		if encrypted, connected := s.node().Encrypted(m.ID); connected {
			members[i].Encrypted = &encrypted
		}
	}
	return members
}

// summarize describes the cluster's health in one sentence.
func (s *Sidecar) summarize(members []status.Member) string {
	waiting := s.whyNotInCluster()
	summary := status.Summarize(members, waiting, s.config.Peers.AutoRecover)
	if reason := s.watcher.Reason(); reason != "" && waiting == "" {
		summary += "; recovery: " + reason
	}
	return summary
}

// whyNotInCluster returns what a sidecar without a replica is waiting for, or "".
func (s *Sidecar) whyNotInCluster() string {
	node := s.node()
	if node.HasReplica() || node.HasActive() {
		return ""
	}
	return cmp.Or(s.watcher.Reason(), node.Status().Waiting)
}
