package daemon

import (
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/sidecar/status"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// isServing reports whether the components have been opened. Metrics may be collected before that.
func (s *Sidecar) isServing() bool {
	select {
	case <-s.serving:
		return true
	default:
		return false
	}
}

// updateGauges sets the gauges that are sampled at collection time.
func (s *Sidecar) updateGauges() {
	if !s.isServing() {
		return
	}
	var alive, voters, votersAlive, inSync int64
	members := s.node().Members()
	for _, m := range members {
		voter, up := m.Role == replicate.RoleVoter, m.State == "alive"
		alive += boolToInt(up)
		voters += boolToInt(voter)
		votersAlive += boolToInt(voter && up)
		inSync += boolToInt(m.Tracked && m.InSync)
	}
	_, onOneMachine := status.BusiestMachine(status.MembersOf(members, s.node().ID()))
	f := s.node().Stats()
	for series, value := range map[tracing.Series]int64{
		tracing.UpstreamBrokers:    int64(len(s.upstream.Brokers().Brokers)),
		tracing.Sidecars:           alive,
		tracing.Voters:             voters,
		tracing.VotersAlive:        votersAlive,
		tracing.VotersOnOneMachine: int64(onOneMachine),
		tracing.InSyncReplicas:     inSync,
		tracing.RaftTerm:           int64(f.Term),
		tracing.RaftContact:        int64(f.Contact),
		tracing.StoreBytes:         f.StoreBytes,
		tracing.DiskFree:           f.DiskFree,
	} {
		s.metrics.Set(series, value)
	}
}

func boolToInt(b bool) int64 {
	if b {
		return 1
	}
	return 0
}

// eachCheck calls yield with the result of each readiness check.
func (s *Sidecar) eachCheck(yield func(check string, ok bool)) {
	if !s.isServing() {
		return
	}
	for _, c := range s.readinessChecks() {
		yield(c.Name, c.OK)
	}
}
