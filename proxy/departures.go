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

// A consumer that is restarted takes the place of its dead predecessor (coordinator/group/comeback.go). For that the coordinator is
// told of members' connections whose client has gone. A live client closes its coordinator's connection, too, after an error, but
// keeps the others. Connections do not show their process, only client id and host. So a member's client counts as gone if no other
// connection may be its own, or if one of those was closed at the same moment. Another member's is no such sign: live consumers with one
// client id get the same errors at the same time.
//
// That evidence can mislead when live consumers share a client id. So the coordinator is told only when a join for the
// same group arrives on a connection that is newer than the departure, as that of a restarted process must be.
const (
	closedTogether = 250 * time.Millisecond
	maxUnsure      = 16   // closed connections of members, for one client id and host
	maxDeparted    = 1024 // departures that no join has followed yet; the oldest are dropped
)

// clientKey is what connections of one process have in common.
type clientKey struct{ id, host string }

// departures are the open connections by client.
type departures struct {
	mu       sync.Mutex
	clients  map[clientKey]*clientConns
	departed []closedConn // not reported yet, oldest first
}

type clientConns struct {
	members, others int       // open connections on which a member has spoken, and the rest
	closedAt        time.Time // a client closed one of the rest last
	unsure          []closedConn
	sawConsumers    bool // one of its connections was shown the consumer protocol
}

type closedConn struct {
	session core.Session
	group   string
	at      time.Time
}

// attendance is a connection's part in that. It belongs to its reader.
type attendance struct {
	key    clientKey
	since  time.Time // of its first request
	known  bool      // it has sent a request
	member bool
	group  string // of the member; the last one, if it has joined several
}

func (d *departures) opened(a *attendance, key clientKey, now time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.clients == nil {
		d.clients = map[clientKey]*clientConns{}
	}
	if d.clients[key] == nil {
		d.clients[key] = &clientConns{}
	}
	a.key, a.since, a.known = key, now, true
	d.clients[key].others++
}

// spoke notes a request for the coordinator. For a join it returns the sessions of the group's members that departed
// before the connection was opened.
func (d *departures) spoke(a *attendance, req kmsg.Request) (gone []core.Session) {
	joins, _ := api.Joins(req)
	if a.member && !joins || !isOfMember(req) {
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

func isOfMember(req kmsg.Request) bool {
	if commit, ok := req.(*kmsg.OffsetCommitRequest); ok {
		return commit.MemberID != ""
	}
	is := api.Is(req)
	return is.Beat || is.Waits
}

// endedByClient is given the reader's last error. That does not always tell: the writer may have noticed first and closed the
// connection, or the client has ended within a header, which is a mistake. Then the socket knows.
func (c *conn) endedByClient(err error) bool {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET) {
		return true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.left || !c.closed && hungUp(c.client)
}

// closed notes the end of a connection, and the departure of the members whose client has gone.
func (d *departures) closed(a *attendance, session core.Session, byClient bool, now time.Time) {
	if !a.known {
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
		of.unsure = append(of.unsure[max(0, len(of.unsure)+1-maxUnsure):], closedConn{session, a.group, now})
	} else {
		of.closedAt = now
	}
	together := now.Sub(of.closedAt) < closedTogether
	of.unsure = slices.DeleteFunc(of.unsure, func(c closedConn) bool {
		sure := of.others == 0 || together && now.Sub(c.at) < closedTogether
		if sure {
			d.departed = append(d.departed[max(0, len(d.departed)+1-maxDeparted):], c)
		}
		return sure
	})
}

// reportGone tells the active coordinator. If there is none now, the next one knows nothing of these connections anyway.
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
