package daemon

import (
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/upstream"
)

func TestChangedUpstreamClusterIsLoggedOnce(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		for _, step := range []struct {
			id       string
			warnings int
		}{{"redpanda.initializing", 0}, {"first", 0}, {"redpanda.initializing", 0}, {"first", 0}, {"second", 1}, {"second", 0}, {"", 0}, {"first", 1}} {
			process := serve(t, dir, []string{"127.0.0.1:1"}) // across restarts too
			s := process.sidecar(t)
			s.recordUpstreamID(upstream.Brokers{ClusterID: step.id})
			s.recordUpstreamID(upstream.Brokers{ClusterID: step.id})
			if n := strings.Count(process.log.String(), "upstream cluster id changed"); n != step.warnings {
				t.Errorf("%s: logged %d times, want %d", step.id, n, step.warnings)
			}
			process.stop(t)
		}
	})
}

func TestPeerWithDifferentUpstreamIsDetected(t *testing.T) {
	member := func(id, state, upstream string) replicate.MemberInfo {
		return replicate.MemberInfo{ID: id, State: state, Upstream: upstream}
	}
	for want, members := range map[string][]replicate.MemberInfo{
		"c": {member("a", "alive", "one"), member("b", "alive", ""), member("c", "alive", "two")},
		"":  {member("a", "alive", "one"), member("b", "failed", "two"), member("c", "alive", "one")},
	} {
		if _, other := findUpstreamMismatch("a", members); other.ID != want {
			t.Errorf("got peer %q, want %q", other.ID, want)
		}
	}
	if _, other := findUpstreamMismatch("b", []replicate.MemberInfo{member("a", "alive", "one"), member("b", "alive", "")}); other.ID != "" {
		t.Error("mismatch reported before this sidecar's upstream cluster id is known")
	}
}
