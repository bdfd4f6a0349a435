package daemon

import (
	"log/slog"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// Coordinator returns the coordinator, for a backfill worker. Its sidecar never replaces its core.
func (s *Sidecar) Coordinator() *coordinator.Coordinator { return s.coordinator() }

// Telemetry returns the sidecar's metrics, and its tracer, which is nil if tracing is off.
func (s *Sidecar) Telemetry() (*tracing.Metrics, *tracing.Tracer) { return s.metrics, s.tracer }

// Logger returns the sidecar's logger.
func (s *Sidecar) Logger() *slog.Logger { return s.logger }

// HTTPAddr returns the address of the health checks and metrics, or "off".
func (s *Sidecar) HTTPAddr() string { return addrOf(s.healthListener) }
