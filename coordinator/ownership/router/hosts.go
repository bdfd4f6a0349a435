package router

import (
	"cmp"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// noteHost remembers where the member that sent a relayed request runs.
func (rt *Router) noteHost(r *queue.Request, id string) {
	if member := api.MemberOf(r.Body); member != "" {
		putBounded(&rt.hosts, keyOf(id, member), r.Client.Host)
	}
}

// MemberHosts points to the host of each member in the upstream cluster's description of groups.
type MemberHosts map[memberKey]*string

// HostsIn returns the hosts in a response. It is empty unless the response describes groups with members.
func HostsIn(response kmsg.Response) (hosts MemberHosts) {
	add := func(id, member string, host *string) {
		if hosts == nil {
			hosts = MemberHosts{}
		}
		hosts[keyOf(id, member)] = host
	}
	switch resp := response.(type) {
	case *kmsg.DescribeGroupsResponse:
		for _, g := range resp.Groups {
			for i, m := range g.Members {
				add(g.Group, m.MemberID, &g.Members[i].ClientHost)
			}
		}
	case *kmsg.ConsumerGroupDescribeResponse:
		for _, g := range resp.Groups {
			for i, m := range g.Members {
				add(g.Group, m.MemberID, &g.Members[i].ClientHost)
			}
		}
	case *kmsg.ShareGroupDescribeResponse:
		for _, g := range resp.Groups {
			for i, m := range g.Members {
				add(g.GroupID, m.MemberID, &g.Members[i].ClientHost)
			}
		}
	case *kmsg.StreamsGroupDescribeResponse:
		for _, g := range resp.Groups {
			for i, m := range g.Members {
				add(g.Group, m.MemberID, &g.Members[i].ClientHost)
			}
		}
	}
	return hosts
}

// CorrectHosts sets the host of each member that this activation has relayed. The upstream cluster lists such members
// with the host of the sidecar that relayed their join.
func (rt *Router) CorrectHosts(hosts MemberHosts) {
	for member, host := range hosts {
		*host = cmp.Or(rt.hosts[member], *host)
	}
}
