package daemon

import (
	"errors"
	"fmt"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/status"
)

// traceGroup makes all sidecars trace a group for d, and returns the message to print.
func (s *Sidecar) traceGroup(group string, d time.Duration) (string, error) {
	if s.tracer == nil {
		return "", errors.New("this sidecar sends no traces: start it with OTEL_EXPORTER_OTLP_ENDPOINT=http://COLLECTOR:4318")
	}
	until := admin.FormatTime(time.Now().Add(min(d, admin.MaxTraceDuration)))
	where := "here at the active sidecar, and at all others connected to it"
	if active := s.proxy.TraceGroup(group, min(d, admin.MaxTraceDuration)); active != "" {
		where = "here, at the active sidecar " + status.ShortID(active) + ", and at all others connected to it"
	} else if !s.coordinator.Status().Active {
		where = "only here, as no sidecar is known to be active"
	}
	return fmt.Sprintf("Until %s every request of group %s is traced %s.\nThis sidecar sends its spans to %s.", until, group, where, s.tracer.Destination()), nil
}
