package router

import (
	"strings"

	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// noteHost remembers where the sender of a relayed heartbeat or SyncGroup request runs.
func (rt *Router) noteHost(r *queue.Request, id string) {
	var member string
	switch req := r.Body.(type) {
	case *kmsg.SyncGroupRequest:
		member = req.MemberID
	case *kmsg.HeartbeatRequest:
		member = req.MemberID
	case *kmsg.ConsumerGroupHeartbeatRequest:
		member = req.MemberID
	case *kmsg.ShareGroupHeartbeatRequest:
		member = req.MemberID
	case *kmsg.StreamsGroupHeartbeatRequest:
		member = req.MemberID
	}
	if member != "" {
		putBounded(&rt.hosts, keyOf(id, member), r.Client.Host)
	}
}

// HostOf returns the host of a relayed member, or "" if this activation has not relayed its heartbeats. The upstream
// cluster lists such a member with the host of the sidecar that relayed its join.
func (rt *Router) HostOf(id, member string) string {
	return strings.TrimPrefix(rt.hosts[keyOf(id, member)], "/")
}
