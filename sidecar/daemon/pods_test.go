package daemon

import (
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/replicate"
)

func TestAPodIsNamedOnlyIfItHadTheAddress(t *testing.T) {
	member := func(pod, addr, state string, started int64) replicate.MemberInfo {
		return replicate.MemberInfo{Pod: pod, PeerAddr: addr, State: state, Started: time.Unix(started, 0)}
	}
	podAt := podNamer([]replicate.MemberInfo{
		member("new", "10.0.0.1:7947", "alive", 20), member("old", "10.0.0.1:7947", "left", 10),
		member("named", "10.0.0.2:7947", "left", 10), member("", "10.0.0.2:7947", "alive", 20),
		member("a", "10.0.0.3:7947", "alive", 10), member("b", "10.0.0.3:7957", "alive", 20),
		{ID: "unknown to gossip"},
	})
	for _, c := range []struct {
		host string
		at   int64
		want string
	}{
		{"10.0.0.1", 5, ""}, {"10.0.0.1", 15, "old"}, {"10.0.0.1", 25, "new"},
		{"10.0.0.2", 25, ""}, // an earlier version, which gossips no name
		{"10.0.0.3", 25, ""}, {"10.0.0.4", 25, ""}, {"", 25, ""},
	} {
		if got := podAt(c.host, time.Unix(c.at, 0)); got != c.want {
			t.Errorf("%q at %d: got %q, want %q", c.host, c.at, got, c.want)
		}
	}
}
