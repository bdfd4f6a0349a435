package sidecars

import (
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
)

func TestDescribeOwner(t *testing.T) {
	for _, c := range []struct{ state, want string }{
		{"here", "owned by the sidecars"},
		{"upstream", "owned by the upstream cluster"},
		{"adopting", "migrating to the sidecars"},
		{"adopting, waits for worker-7", "migrating to the sidecars, waiting for worker-7"},
		{"writing", "migrating to the upstream cluster (step: writing offsets)"},
		{"vacating", "migrating to the upstream cluster (step: releasing the claim)"},
		{"returning", "migrating to the upstream cluster (step: revoking partitions)"},
		{"some future state", "some future state"},
	} {
		if got := DescribeOwner(command.ParseOwnership(&c.state)); got != c.want {
			t.Errorf("describeOwner(%q) = %q, want %q", c.state, got, c.want)
		}
	}
}
