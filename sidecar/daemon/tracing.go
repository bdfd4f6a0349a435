package daemon

import (
	"errors"
	"fmt"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/sidecar/status"
)

// traceGroup makes all sidecars trace a group for d, and returns the message to print.
func (s *Sidecar) traceGroup(group string, d time.Duration) (string, error) {
	if s.tracer == nil {
		return "", errors.New("tracing is not enabled: start the sidecar with " +
			"OTEL_EXPORTER_OTLP_ENDPOINT=http://COLLECTOR:4318")
	}
	until := admin.FormatTime(time.Now().Add(min(d, admin.MaxTraceDuration)))
	where := "on this sidecar, which is active, and on all sidecars connected to it"
	if active := s.proxy.TraceGroup(group, min(d, admin.MaxTraceDuration)); active != "" {
		where = "on this sidecar, the active sidecar " + status.ShortID(active) + " and all sidecars connected to it"
	} else if !s.coordinator().Status().Active {
		where = "on this sidecar only, because no active sidecar is known"
	}
	return fmt.Sprintf("Tracing every request of group %s until %s, %s. This sidecar sends its spans to %s.",
		group, until, where, s.tracer.Destination()), nil
}
