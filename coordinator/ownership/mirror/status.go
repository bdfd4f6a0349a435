package mirror

import (
	"fmt"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// Publish makes the Machine's status available to other goroutines and to the metrics. The zero value ends an
// activation.
func (m *Mirror) Publish(s ownership.Status) {
	m.mu.Lock()
	before := m.status
	m.status = s
	m.mu.Unlock()

	if s.Tracked > 0 && before.Tracked == 0 {
		m.signalWork()
	}

	// The Machine's totals fall to zero when an activation ends, but counters must not.
	m.metrics.Add(tracing.ImportedGroups, max(0, s.Imports-before.Imports))
	m.metrics.Add(tracing.MirroredOffsets, max(0, s.MirroredOffsets-before.MirroredOffsets))
	m.metrics.Add(tracing.ClaimsLost, max(0, s.ClaimsLost-before.ClaimsLost))

	m.metrics.Set(tracing.Claims, int64(s.Claimed))
	m.metrics.Set(tracing.MirrorConflicts, int64(s.Troubled))
	m.metrics.Set(tracing.GroupsDenied, int64(s.Denied+s.Kept+s.NoLogin))
	m.metrics.Set(tracing.GroupsRefused, int64(s.Blocked))
	m.metrics.Set(tracing.GroupsUnprotected, int64(s.Unprotected))
	m.metrics.Set(tracing.MirrorLag, int64(s.Lag))
}

// Status returns the status that was last published. It is zero on a sidecar that is not active.
func (m *Mirror) Status() ownership.Status {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.status
}

func (m *Mirror) isBehind() bool { return m.Status().Lag >= m.Config.Every+time.Second }

// hasProblems reports whether doctor should warn.
func hasProblems(s ownership.Status) bool {
	return s.Blocked+s.Troubled+s.Waiting+s.ServedWithoutImport+s.Kept+s.Denied+s.NoLogin+s.Unprotected > 0
}

// Degraded reports whether Summary names a problem that an operator should look at.
func (m *Mirror) Degraded() bool { return m.isBehind() || hasProblems(m.Status()) }

// Summary describes the state of the groups' upstream offsets.
func (m *Mirror) Summary() string {
	if !m.Config.Modes.Any() {
		return "not mirrored (--upstream-offsets off)"
	}
	if term, _ := m.loop.Activation(); term == 0 {
		return "managed by the active sidecar"
	}

	s := m.Status()
	headline := "up to date"
	if m.isBehind() {
		headline = fmt.Sprintf("behind by %d s", s.Lag/time.Second)
	} else if hasProblems(s) {
		headline = "behind for some groups"
	}

	counts := []struct {
		groups int
		text   string
	}{
		{s.Claimed, "claimed"},
		{s.Blocked, "blocked by upstream members"},
		{s.Troubled, "whose offsets cannot be mirrored"},
		{s.Waiting, "waiting for an offset import that keeps failing"},
		{s.ServedWithoutImport, "served while the upstream cluster cannot be read"},
		{s.Kept, "without a topic's Read ACL"},
		{s.Denied, "without upstream ACLs"},
		{s.NoLogin, "without a login (set --upstream-config)"},
		{s.Unprotected, "with members but no claim"},
	}
	parts := []string{headline}
	for _, count := range counts {
		if count.groups > 0 {
			parts = append(parts, phrase.Quantity(count.groups, "group")+" "+count.text)
		}
	}
	return strings.Join(parts, ", ")
}
