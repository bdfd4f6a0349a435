package coordinator

import (
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// countResponse updates the commit and error metrics for a response.
func (c *Coordinator) countResponse(resp kmsg.Response) {
	committed := int64(0)
	api.EachError(resp, func(code int16) bool {
		c.metrics.Error(code)
		if code == 0 {
			committed++
		}
		return true
	})
	if api.ResponseTraits(resp).Commits {
		c.metrics.Add(tracing.Commits, committed)
	}
}
