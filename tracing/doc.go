// Package tracing implements the sidecar's metrics and traces. It defines the name of every metric, span and attribute,
// serves metrics in the Prometheus text format, and exports metrics and spans to an OpenTelemetry collector.
//
// Counters and gauges are plain atomics, because the data path updates them for every frame. OpenTelemetry reads them
// through observable instruments (instruments.go). Histograms are the SDK's own. A nil *Metrics is valid and counts
// nothing, so other packages and their tests need no nil checks.
//
// Consumer group metrics can be very numerous. They are read from one snapshot ([Metrics.ExportGroups]) and rendered by
// groups.go, both under our own names and under the names that dashboards for other tools expect (groupnames.go).
//
// Tracing is off unless the standard OTEL_ variables enable it (export.go). A nil *Tracer and a nil *Span are valid and
// do nothing. The sidecar that a client is connected to makes the sampling decision. It passes the decision to other
// sidecars as a W3C traceparent ([Span.Parent]) in forwarded requests and Raft log entries. Work that serves several
// requests has one span, which the others link to. Spans wait in a bounded queue and are dropped if the collector does
// not accept them in time.
//
// [Warnings] rate-limits warnings that could flood the log.
//
// This package imports no package of this module but health and the small libraries in internal.
package tracing
