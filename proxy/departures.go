package proxy

import (
	"errors"
	"io"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	core "github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A restarted consumer takes over the membership of its dead predecessor (see package coordinator/group). For that the
// coordinator must learn which members' processes have exited.
//
// A closed coordinator connection is not proof: after an error, a live client closes that connection and keeps its
// others. Connections can only be matched to a process by client id and host. A member therefore counts as departed if
// no other connection could belong to it, or if such a connection closed at the same time. Other members' connections
// are not evidence, because live consumers that share a client id get the same errors at the same time.
//
// Shared client ids can still cause false positives. So a departure is reported only when a join for the same group
// arrives on a connection opened after it, as a restarted process's connection must be.
const (
	closeWindow  = 250 * time.Millisecond
	maxUndecided = 16   // closed member connections tracked per client id and host
	maxDeparted  = 1024 // departures still waiting for a join; the oldest are dropped
)

// clientKey identifies a client process as closely as its connections allow.
type clientKey struct{ id, host string }

// departures tracks open connections by client to detect members whose process has exited.
type departures struct {
	mu       sync.Mutex
	clients  map[clientKey]*clientConns
	departed []closedConn // not reported yet, oldest first
}

type clientConns struct {
	members, others int       // open connections with and without member requests
	closedAt        time.Time // when the client last closed a non-member connection
	undecided       []closedConn
	sawConsumers    bool // the consumer protocol was advertised on one of its connections
}

type closedConn struct {
	session core.Session
	group   string
	at      time.Time
}

// presence is the per-connection state of departures. It is owned by the reader goroutine.
type presence struct {
	key        clientKey
	since      time.Time // time of the first request
	registered bool      // has sent a request
	member     bool
	group      string // the member's group; the latest if it has joined several
}

func (d *departures) opened(a *presence, key clientKey, now time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.clients == nil {
		d.clients = map[clientKey]*clientConns{}
	}
	if d.clients[key] == nil {
		d.clients[key] = &clientConns{}
	}
	a.key, a.since, a.registered = key, now, true
	d.clients[key].others++
}

// observe records a group request. For a join, it returns the sessions of the group's members that departed before this
// connection was opened.
func (d *departures) observe(a *presence, req kmsg.Request) (gone []core.Session) {
	joins, _ := api.Joins(req)
	if a.member && !joins || !isMemberRequest(req) {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if !a.member {
		a.member = true
		d.clients[a.key].members++
		d.clients[a.key].others--
	}
	a.group = api.GroupsOf(req)[0]
	d.departed = slices.DeleteFunc(d.departed, func(c closedConn) bool {
		if !joins || c.group != a.group || !c.at.Before(a.since) {
			return false
		}
		gone = append(gone, c.session)
		return true
	})
	return gone
}

func isMemberRequest(req kmsg.Request) bool {
	if commit, ok := req.(*kmsg.OffsetCommitRequest); ok {
		return commit.MemberID != ""
	}
	is := api.TraitsOf(req)
	return is.Heartbeat || is.Waits
}

// endedByClient reports whether the client closed the connection, given the reader's last error. The error is
// inconclusive if the writer noticed first and closed the socket, or if the client stopped within a header, which
// yields a protocol error. In those cases the socket state decides.
func (c *conn) endedByClient(err error) bool {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET) {
		return true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.closedByClient || !c.closed && hungUp(c.client)
}

// closed records that a connection has closed, and marks the members that now count as departed.
func (d *departures) closed(a *presence, session core.Session, byClient bool, now time.Time) {
	if !a.registered {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	of := d.clients[a.key]
	if a.member {
		of.members--
	} else {
		of.others--
	}
	if of.members+of.others == 0 {
		delete(d.clients, a.key)
	}
	if !byClient {
		return
	}
	if a.member {
		of.undecided = append(of.undecided[max(0, len(of.undecided)+1-maxUndecided):], closedConn{session, a.group, now})
	} else {
		of.closedAt = now
	}
	together := now.Sub(of.closedAt) < closeWindow
	of.undecided = slices.DeleteFunc(of.undecided, func(c closedConn) bool {
		sure := of.others == 0 || together && now.Sub(c.at) < closeWindow
		if sure {
			d.departed = append(d.departed[max(0, len(d.departed)+1-maxDeparted):], c)
		}
		return sure
	})
}

// reportGone reports departed sessions to the active coordinator. Without one the report is dropped, as the next
// coordinator will not know these sessions anyway.
func (p *Proxy) reportGone(sessions []core.Session) {
	for _, session := range sessions {
		switch to := p.target(); {
		case to.link != nil:
			to.link.post(wire.PeerGone, wire.AppendPeer(nil, &wire.PeerMessage{Kind: wire.PeerGone, Session: session}))
		case to.term != 0:
			p.coordinator.Closed(session)
		}
	}
}
