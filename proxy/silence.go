package proxy

import (
	"encoding/binary"
	"math"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	core "github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/wire"
)

// Sessions continue across a failover (see package coordinator/group). For that, the active sidecar keeps telling its
// peers which members are silent, and every sidecar tells a new active one when it last heard from its own members.

// reportSilence sends the coordinator's silent members to all peers while it is active, until the proxy stops.
func (p *Proxy) reportSilence() {
	var informedTerm uint64 // the last one whose coordinator knows about this sidecar's members
	for {
		backend := p.backend()
		status := backend.Coordinator.Status()
		var next <-chan time.Time
		if status.Active {
			var heard core.Silences
			if status.Term != informedTerm {
				heard = p.clients.silences(time.Now())
				informedTerm = status.Term
			}
			if silent, active := backend.Coordinator.ReportSilence(heard); active {
				p.peerConns.broadcast(silenceMessage(silent))
			}
			next = time.After(coordinator.SilenceInterval)
		}

		select {
		case <-next:
		case <-status.Changed:
		case <-backend.replaced:
			informedTerm = 0
		case <-p.ctx.Done():
			return
		}
	}
}

// silenceMessage encodes a PeerSilence message, with a hash and a number of milliseconds for each member.
func silenceMessage(silences core.Silences) []byte {
	var frame []byte
	for member, d := range silences {
		frame = binary.BigEndian.AppendUint64(frame, uint64(member))
		frame = binary.BigEndian.AppendUint32(frame, uint32(min(max(d.Milliseconds(), 0), math.MaxUint32)))
	}
	return wire.AppendPeer(nil, &wire.PeerMessage{Kind: wire.PeerSilence, Frame: frame})
}

func parseSilences(frame []byte) core.Silences {
	const entrySize = 8 + 4
	silences := core.Silences{}
	for ; len(frame) >= entrySize; frame = frame[entrySize:] {
		member := core.MemberHash(binary.BigEndian.Uint64(frame))
		silences[member] = time.Duration(binary.BigEndian.Uint32(frame[8:])) * time.Millisecond
	}
	return silences
}
