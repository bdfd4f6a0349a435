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
const (
	closedTogether = 250 * time.Millisecond
	maxUnsure      = 16 // closed connections of members, for one client id and host
)

// clientKey is what connections of one process have in common.
type clientKey struct{ id, host string }

// departures are the open connections by client.
type departures struct {
	mu      sync.Mutex
	clients map[clientKey]*clientConns
}

type clientConns struct {
	members, others int       // open connections on which a member has spoken, and the rest
	closedAt        time.Time // a client closed one of the rest last
	unsure          []closedConn
}

type closedConn struct {
	session core.Session
	at      time.Time
}

// attendance is a connection's part in that. It belongs to its reader.
type attendance struct {
	key    clientKey
	known  bool // it has sent a request
	member bool
}

func (d *departures) opened(a *attendance, key clientKey) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.clients == nil {
		d.clients = map[clientKey]*clientConns{}
	}
	if d.clients[key] == nil {
		d.clients[key] = &clientConns{}
	}
	a.key, a.known = key, true
	d.clients[key].others++
}

// spoke notes a request for the coordinator.
func (d *departures) spoke(a *attendance, req kmsg.Request) {
	if a.member || !isOfMember(req) {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	a.member = true
	d.clients[a.key].members++
	d.clients[a.key].others--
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

// closed notes the end of a connection, and gives the sessions of members whose client has gone.
func (d *departures) closed(a *attendance, session core.Session, byClient bool, now time.Time) (gone []core.Session) {
	if !a.known {
		return nil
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
		return nil
	}
	if a.member {
		of.unsure = append(of.unsure[max(0, len(of.unsure)+1-maxUnsure):], closedConn{session, now})
	} else {
		of.closedAt = now
	}
	together := now.Sub(of.closedAt) < closedTogether
	of.unsure = slices.DeleteFunc(of.unsure, func(c closedConn) bool {
		sure := of.others == 0 || together && now.Sub(c.at) < closedTogether
		if sure {
			gone = append(gone, c.session)
		}
		return sure
	})
	return gone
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
