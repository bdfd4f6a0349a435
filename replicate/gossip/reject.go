package gossip

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/hashicorp/serf/serf"
)

// mergeDelegate is a serf.MergeDelegate that rejects members of other clusters.
type mergeDelegate struct{ pool *Pool }

var errOtherCluster = errors.New("different cluster ID")

// NotifyMerge is called once with the whole list of a push/pull, and then for each member. One bad entry does not reject
// the rest. memberlist holds its lock during the call.
func (m mergeDelegate) NotifyMerge(members []*serf.Member) error {
	if err := m.pool.checkNamespace(members); err != nil {
		return err
	}
	if len(members) != 1 {
		return nil
	}
	member := members[0]
	if _, _, ok := splitName(member.Name); !ok {
		m.pool.reject(fmt.Sprintf("%q is not a sidecar", member.Name), "")
		return errors.New("not a sidecar")
	}
	if m.pool.isOtherCluster(member.Tags) {
		id := member.Tags[TagClusterID]
		m.pool.reject(fmt.Sprintf("%s at %s belongs to a different cluster with the same name (cluster ID %s)",
			member.Name, member.Tags[TagPeer], id), m.pool.config.SplitHint)
		if other, ok := m.pool.convertMember(*member); ok {
			m.pool.outsiders.add(other)
		}
		return errOtherCluster
	}
	return nil
}

// reject counts a rejected peer. It logs when the count is a power of two.
func (g *Pool) reject(why, hint string) {
	if g.config.OnReject != nil {
		g.config.OnReject()
	}
	if n := g.rejections.Add(1); n&(n-1) == 0 {
		fields := []any{"why", why, "count", n}
		if hint != "" {
			fields = append(fields, "hint", hint)
		}
		g.log.Warn("gossip message rejected", fields...)
	}
}

// logWriter forwards the log output of serf and memberlist. It also scans it for rejected peers, which memberlist
// reports in no other way.
type logWriter struct{ pool *Pool }

// rejectionPatterns match memberlist's errors for a different cluster label, a wrong, missing or unexpected key, and
// traffic that is not gossip.
var rejectionPatterns = []string{
	"unacceptable label", "Decrypt packet failed", "failed to receive: ", "stream label header",
	"double packet label", "not supported",
}

// blockedUDPPattern matches memberlist's warning about a peer that has answered a probe only over TCP.
const blockedUDPPattern = "over TCP but UDP probes failed"

// minUDPFailures keeps a few lost packets out of the log.
const minUDPFailures = 4

// Network errors, which memberlist logs with the same prefixes as rejections. They say nothing about who the sender is.
var (
	timeoutPatterns    = []string{"i/o timeout", "connection timed out"}
	disconnectPatterns = []string{"EOF", "connection reset", "broken pipe", "use of closed network connection"}
)

func (l *logWriter) Write(line []byte) (int, error) {
	text := strings.TrimSpace(string(line))
	has := func(parts []string) bool {
		return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(text, part) })
	}
	switch {
	case strings.Contains(text, blockedUDPPattern):
		l.warnBlockedUDP(text)
	case !strings.HasPrefix(text, "[ERR]") || !has(rejectionPatterns) || l.pool.isCanceledDial(text):
	case has(timeoutPatterns):
		l.warnBrokenConn("gossip connection timed out", text)
	case has(disconnectPatterns):
		l.warnBrokenConn("gossip connection closed before its message was complete", text)
	default:
		l.pool.reject(text, "")
	}
	l.pool.log.Debug("gossip: " + text)
	return len(line), nil
}

// isCanceledDial reports whether a line of memberlist's log is about a connection that a member closed before sending
// anything, as it does when it stops. memberlist reports that as an empty label, which no sidecar has.
func (g *Pool) isCanceledDial(text string) bool {
	_, from, found := strings.Cut(text, `discarding stream with unacceptable label "": from=`)
	host, _, _ := net.SplitHostPort(from)
	return found && slices.ContainsFunc(g.Members(), func(m Member) bool {
		theirs, _, _ := net.SplitHostPort(m.GossipAddr)
		return m.ID != g.nodeID && theirs == host
	})
}

// warnBrokenConn counts a broken connection. It logs when the count is a power of two.
func (l *logWriter) warnBrokenConn(message, text string) {
	if n := l.pool.brokenConns.Add(1); n&(n-1) == 0 {
		l.pool.log.Warn(message, "err", text, "count", n)
	}
}

// warnBlockedUDP counts a probe that has succeeded only over TCP. It logs when the count is a power of two.
func (l *logWriter) warnBlockedUDP(text string) {
	if n := l.pool.udpFailures.Add(1); n >= minUDPFailures && n&(n-1) == 0 {
		l.pool.log.Warn("peer responds over TCP, but not over UDP", "err", text, "count", n,
			"hint", "allow UDP between the sidecars on the port of --gossip; without it, they notice changes later")
	}
}
