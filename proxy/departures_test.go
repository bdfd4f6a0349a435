package proxy

import (
	"slices"
	"strings"
	"testing"
	"time"

	core "github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// In each script, uppercase letters are member connections and lowercase letters are other connections. All share one
// client id and host, except Z and z. "A" means that the client closes A, "!A" that the sidecar does, and "." that a
// second passes.
func TestDepartureDetection(t *testing.T) {
	for _, c := range []struct{ name, open, script, gone string }{
		{"the client closes its only connection", "A", "A", "A"},
		{"the sidecar closes the only connection", "A", "!A", ""},
		{"the client is not a member", "a", "a", ""},
		{"a live client closes its member connection", "Aa", "A", ""},
		{"a live client later closes one of its other connections", "Aab", "A . a", ""},
		{"the sidecar closes the other connection", "Aa", "A !a", ""},
		{"the client closes the rest later", "Aa", "A . a", "A"},
		{"killed", "Aa", "a A", "A"},
		{"killed while another client has the same id", "AaBb", "A a", "A"},
		{"killed, with the closes in the other order", "AaBb", "a A", "A"},
		{"killed with two member connections", "ACaBb", "A C a", "AC"},
		{"killed after an error in a live client with the same id", "AaBb", "A . B b", "B"},
		{"live clients with the same id close their member connections", "AaBb", "A B", ""},
		{"another client's close is not evidence", "AaZz", "A z Z", "Z"},
		{"another client's open connection does not matter", "Az", "A", "A"},
	} {
		var d clientRegistry
		all, now := map[byte]*registration{}, time.Now()
		for _, name := range []byte(c.open) {
			all[name] = new(registration)
			key := clientKey{"one", "/h"}
			if name == 'Z' || name == 'z' {
				key.id = "another"
			}
			if d.opened(all[name], key, now); name <= 'Z' {
				d.observe(all[name], kmsg.NewPtrHeartbeatRequest())
				d.observe(all[name], kmsg.NewPtrHeartbeatRequest())
			}
		}
		var gone []byte
		for step := range strings.FieldsSeq(c.script) {
			if step == "." {
				now = now.Add(time.Second)
				continue
			}
			name := step[len(step)-1]
			d.closed(all[name], core.Session{name}, step[0] != '!', now)
			delete(all, name)
		}
		for name, a := range all {
			if name <= 'Z' && len(d.observe(a, kmsg.NewPtrJoinGroupRequest())) > 0 {
				t.Errorf("%s: %c may replace a member, although its connection is older than that member's departure", c.name, name)
			}
		}
		all['N'] = new(registration)
		d.opened(all['N'], clientKey{"one", "/h"}, now.Add(time.Millisecond))
		if len(d.observe(all['N'], kmsg.NewPtrHeartbeatRequest())) > 0 {
			t.Errorf("%s: a heartbeat has reported a departure", c.name)
		}
		if len(d.observe(all['N'], &kmsg.JoinGroupRequest{Group: "other"})) > 0 {
			t.Errorf("%s: a join for another group has reported a departure", c.name)
		}
		for _, session := range d.observe(all['N'], kmsg.NewPtrJoinGroupRequest()) {
			gone = append(gone, session[0])
		}
		if slices.Sort(gone); string(gone) != c.gone {
			t.Errorf("%s: departed %q, want %q", c.name, gone, c.gone)
		}
		for _, a := range all {
			d.closed(a, core.Session{}, false, now)
		}
		if len(d.clients) > 0 {
			t.Errorf("%s: %d clients are remembered without a connection", c.name, len(d.clients))
		}
	}
}

func TestClosedConnectionsOfALiveClientAreForgotten(t *testing.T) {
	var d clientRegistry
	var stays registration
	now := time.Now()
	d.opened(&stays, clientKey{}, now)
	for i := range byte(100) {
		var a registration
		d.opened(&a, clientKey{}, now)
		d.observe(&a, kmsg.NewPtrHeartbeatRequest())
		d.closed(&a, core.Session{i}, true, now)
		now = now.Add(time.Second)
	}
	d.closed(&stays, core.Session{}, true, now)
	if gone := d.departed; len(gone) != maxUndecided || gone[maxUndecided-1].session[0] != 99 {
		t.Errorf("departed: %v", gone)
	}
}

func TestMemberRequestsAreRecognized(t *testing.T) {
	for want, requests := range map[bool][]kmsg.Request{
		true: {
			&kmsg.JoinGroupRequest{}, &kmsg.SyncGroupRequest{}, &kmsg.HeartbeatRequest{}, &kmsg.ConsumerGroupHeartbeatRequest{},
			&kmsg.OffsetCommitRequest{MemberID: "m"},
		},
		false: {&kmsg.OffsetCommitRequest{}, &kmsg.OffsetFetchRequest{}, &kmsg.DescribeGroupsRequest{}, &kmsg.LeaveGroupRequest{}},
	} {
		for _, req := range requests {
			if isMemberRequest(req) != want {
				t.Errorf("isMemberRequest(%T) = %v", req, !want)
			}
		}
	}
}
