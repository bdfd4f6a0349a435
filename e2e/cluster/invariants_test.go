//go:build e2e

package cluster

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// generationLog records the responses that all members of one group received, and any contradictions between them.
type generationLog struct {
	mu         sync.Mutex
	leaders    map[int32]string            // by generation
	members    map[int32]string            // by generation, as sent to the leader
	owned      map[int32]map[string]string // by generation and partition
	violations []string
	errors     map[string]int
	rounds     int
}

func (g *generationLog) violationIf(violated bool, format string, args ...any) {
	if violated {
		g.violations = append(g.violations, fmt.Sprintf(format, args...))
	}
}

// joined records a JoinGroup response.
func (g *generationLog) joined(r *kmsg.JoinGroupResponse) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.rounds++
	leader, known := g.leaders[r.Generation]
	g.violationIf(known && leader != r.LeaderID, "generation %d has the leaders %s and %s", r.Generation, leader,
		r.LeaderID)
	g.leaders[r.Generation] = r.LeaderID
	if r.MemberID != r.LeaderID {
		return
	}
	var ids []string
	for _, m := range r.Members {
		ids = append(ids, m.MemberID)
	}
	slices.Sort(ids)
	now := strings.Join(ids, " ")
	before, known := g.members[r.Generation]
	g.violationIf(known && before != now, "generation %d was issued with the members %s and with %s",
		r.Generation, before, now)
	g.members[r.Generation] = now
}

// assigned records a SyncGroup response.
func (g *generationLog) assigned(generation int32, member string, partitions string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.owned[generation] == nil {
		g.owned[generation] = map[string]string{}
	}
	for p := range strings.FieldsSeq(partitions) {
		owner, known := g.owned[generation][p]
		g.violationIf(known && owner != member, "in generation %d partition %s is owned by %s and %s",
			generation, p, owner, member)
		g.owned[generation][p] = member
	}
}

func (g *generationLog) recordError(err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.errors[err.Error()]++
}

// protocolMember is a minimal classic member. It joins, gets some of eight partitions and sends heartbeats.
type protocolMember struct {
	g *generationLog
	// ClientID must be unique. Otherwise a new member counts as a restart of one that has stopped, and gets its
	// partitions without a rebalance.
	clientID string
	group    string
	addr     func() string
	stop     <-chan struct{}
	id       string
}

func (m *protocolMember) stopped() bool {
	select {
	case <-m.stop:
		return true
	default:
		return false
	}
}

func (m *protocolMember) run() {
	for !m.stopped() {
		c, err := net.DialTimeout("tcp", m.addr(), time.Second)
		if err != nil {
			time.Sleep(20 * time.Millisecond)
			continue
		}
		err = m.runConn(&rig.RawConn{Conn: c, ClientID: m.clientID})
		_ = c.Close()
		if err != nil && !rig.IsNetworkError(err) {
			m.g.recordError(err)
		}
	}
}

// runConn joins and sends heartbeats until the connection breaks or an unexpected error arrives.
func (m *protocolMember) runConn(r *rig.RawConn) error {
	for !m.stopped() {
		generation, err := m.join(r)
		if errors.Is(err, kerr.UnknownMemberID) {
			m.id = ""
		}
		if mustRejoin(err) {
			continue
		}
		if err != nil {
			return err
		}
		for !m.stopped() {
			time.Sleep(20 * time.Millisecond)
			req := kmsg.NewPtrHeartbeatRequest()
			req.Version, req.Group, req.Generation, req.MemberID = 3, m.group, generation, m.id
			resp, err := r.RoundTrip(req, rig.CommitTimeout)
			if err == nil {
				err = kerr.ErrorForCode(resp.(*kmsg.HeartbeatResponse).ErrorCode)
			}
			if errors.Is(err, kerr.UnknownMemberID) {
				m.id = ""
			}
			if mustRejoin(err) {
				break
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// mustRejoin reports whether err only asks the member to join again.
func mustRejoin(err error) bool {
	return errors.Is(err, kerr.RebalanceInProgress) || errors.Is(err, kerr.IllegalGeneration) || errors.Is(err,
		kerr.UnknownMemberID) ||
		errors.Is(err, kerr.MemberIDRequired)
}

func (m *protocolMember) join(r *rig.RawConn) (int32, error) {
	req := kmsg.NewPtrJoinGroupRequest()
	req.Version, req.Group, req.ProtocolType, req.MemberID = 5, m.group, "consumer", m.id
	req.SessionTimeoutMillis, req.RebalanceTimeoutMillis = 10000, 10000
	protocol := kmsg.NewJoinGroupRequestProtocol()
	protocol.Name = "range"
	req.Protocols = append(req.Protocols, protocol)
	response, err := r.RoundTrip(req, wait.Timeout)
	if err != nil {
		return 0, err
	}
	joined := response.(*kmsg.JoinGroupResponse)
	if joined.MemberID != "" {
		m.id = joined.MemberID
	}
	if err := kerr.ErrorForCode(joined.ErrorCode); err != nil {
		return 0, err
	}
	m.g.joined(joined)
	sync := kmsg.NewPtrSyncGroupRequest()
	sync.Version, sync.Group, sync.Generation, sync.MemberID = 3, m.group, joined.Generation, m.id
	if joined.LeaderID == m.id {
		assignments := map[string][]string{}
		for p := range 8 {
			to := joined.Members[p%len(joined.Members)].MemberID
			assignments[to] = append(assignments[to], fmt.Sprint(p))
		}
		for id, partitions := range assignments {
			a := kmsg.NewSyncGroupRequestGroupAssignment()
			a.MemberID, a.MemberAssignment = id, []byte(strings.Join(partitions, " "))
			sync.GroupAssignment = append(sync.GroupAssignment, a)
		}
	}
	response, err = r.RoundTrip(sync, wait.Timeout)
	if err != nil {
		return 0, err
	}
	synced := response.(*kmsg.SyncGroupResponse)
	if err := kerr.ErrorForCode(synced.ErrorCode); err != nil {
		return 0, err
	}
	m.g.assigned(joined.Generation, m.id, string(synced.MemberAssignment))
	return joined.Generation, nil
}

// The active sidecar is killed repeatedly in the middle of a rebalance. No generation is issued twice, and no
// partition has two owners within a generation.
func TestGroupInvariantsUnderKills(t *testing.T) {
	t.Parallel()
	rig.LongOnly(t, "it takes half a minute")
	k := rig.SharedKafka(t, lab.Newest)
	c := rig.StartCluster(t, k, 3, 3)
	g := &generationLog{leaders: map[int32]string{}, members: map[int32]string{},
		owned: map[int32]map[string]string{}, errors: map[string]int{}}
	end := make(chan struct{})
	var running sync.WaitGroup
	stop := sync.OnceFunc(func() { close(end); running.Wait() })
	t.Cleanup(stop)
	for i := range 5 {
		m := &protocolMember{g: g, clientID: fmt.Sprint("member-", i), group: "invariants", stop: end,
			addr: c.Sidecars[i%3].Addr}
		running.Go(m.run)
	}
	churn := make(chan struct{}) // stops the latest temporary member
	for round := range rig.KillRounds(5) {
		rig.Check(t, c.WaitSettled(3))
		victim := rig.ActiveSidecar(t, c)
		g.mu.Lock()
		from := g.rounds
		g.mu.Unlock()
		close(churn)
		churn = make(chan struct{})
		guest := &protocolMember{g: g, clientID: fmt.Sprint("guest-", round), group: "invariants", stop: churn,
			addr: rig.RunningExcept(c, victim)[0].Addr}
		go guest.run() // triggers the rebalance during which the sidecar is killed
		wait.NoError(t, func() error {
			g.mu.Lock()
			defer g.mu.Unlock()
			if g.rounds == from {
				return errors.New("no rebalance has started")
			}
			return nil
		})
		victim.Kill()
		rig.Check(t, victim.Up())
		wait.NoError(t, func() error {
			groups, err := rig.NewAdmin(t, rig.BootstrapAddrs(c)).DescribeGroups(rig.Context(t), "invariants")
			if err == nil && groups["invariants"].State != "Stable" {
				err = fmt.Errorf("the group is %s", groups["invariants"].State)
			}
			return err
		})
	}
	close(churn)
	stop()
	for _, violations := range g.violations {
		t.Error(violations)
	}
	for what, times := range g.errors {
		t.Errorf("members got this error %d times: %s", times, what)
	}
	t.Logf("%d generations", len(g.leaders))
}
