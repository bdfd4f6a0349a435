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
	for _, c := range []struct{ what, open, story, gone string }{
		{"its only connection", "A", "A", "A"},
		{"the sidecar closes it", "A", "!A", ""},
		{"no member", "a", "a", ""},
		{"a live client closes its coordinator's", "Aa", "A", ""},
		{"and later one of its others", "Aab", "A . a", ""},
		{"and the sidecar the other", "Aa", "A !a", ""},
		{"it closes the rest later", "Aa", "A . a", "A"},
		{"killed", "Aa", "a A", "A"},
		{"killed beside a twin", "AaBb", "A a", "A"},
		{"in the other order", "AaBb", "a A", "A"},
		{"with two connections as a member", "ACaBb", "A C a", "AC"},
		{"a twin is killed after a live client's error", "AaBb", "A . B b", "B"},
		{"live twins get the same error, and close their coordinator's", "AaBb", "A B", ""},
		{"another client is no witness", "AaZz", "A z Z", "Z"},
		{"nor in the way", "Az", "A", "A"},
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
		for step := range strings.FieldsSeq(c.story) {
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
				t.Errorf("%s: %c may replace a member, although its connection is older than that member's departure", c.what, name)
			}
		}
		all['N'] = new(registration)
		d.opened(all['N'], clientKey{"one", "/h"}, now.Add(time.Millisecond))
		if len(d.observe(all['N'], kmsg.NewPtrHeartbeatRequest())) > 0 {
			t.Errorf("%s: a heartbeat has reported a departure", c.what)
		}
		if len(d.observe(all['N'], &kmsg.JoinGroupRequest{Group: "other"})) > 0 {
			t.Errorf("%s: a join for another group has reported a departure", c.what)
		}
		for _, session := range d.observe(all['N'], kmsg.NewPtrJoinGroupRequest()) {
			gone = append(gone, session[0])
		}
		if slices.Sort(gone); string(gone) != c.gone {
			t.Errorf("%s: %q have gone, want %q", c.what, gone, c.gone)
		}
		for _, a := range all {
			d.closed(a, core.Session{}, false, now)
		}
		if len(d.clients) > 0 {
			t.Errorf("%s: %d clients are remembered without a connection", c.what, len(d.clients))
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
		t.Errorf("%v have gone", gone)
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
				t.Errorf("%T is a member's: %v", req, !want)
			}
		}
	}
}
