package settings

import (
	"slices"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

func TestEachBrokerLimitHasASetting(t *testing.T) {
	for _, limit := range group.BrokerLimits {
		if !slices.ContainsFunc(All, func(s Setting) bool { return s.Name == limit.Flag }) {
			t.Errorf("%s names the unknown setting --%s", limit.Name, limit.Flag)
		}
	}
}
