package tracing

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
)

// maxDelayedAttempts is how often a batch is offered to a collector that asks for a delay. It may never take that one.
const maxDelayedAttempts = 3

// retryingExporter retries the exports that the collector asks to delay. It logs once when exports start to fail,
// and once when they recover.
type retryingExporter struct {
	sdktrace.SpanExporter
	queue       sdktrace.SpanProcessor // set by Tracer.Open
	destination string
	failureHint string
	logger      *slog.Logger
	remarks     remarks
	failing     atomic.Bool
	stopped     context.Context // canceled by close to abort exports
	stop        context.CancelFunc
}

func newRetryingExporter(to sdktrace.SpanExporter, destination string, logger *slog.Logger) *retryingExporter {
	w := &retryingExporter{SpanExporter: to, destination: destination, logger: logger.With("to", destination)}
	w.stopped, w.stop = context.WithCancel(context.Background())
	return w
}

// ExportSpans exports spans and drops them on failure. It waits for as long as the collector asks, which does not
// count toward the deadline of ctx. It always returns nil.
func (w *retryingExporter) ExportSpans(ctx context.Context, spans []sdktrace.ReadOnlySpan) error {
	timeout := maxRequestedDelay
	if deadline, isSet := ctx.Deadline(); isSet {
		timeout = time.Until(deadline)
	}

	for range maxDelayedAttempts {
		err := w.remarks.filter(w.export(spans, timeout), w.logger)
		delay := requestedDelay(err)
		w.logChange(err, delay)
		if delay == 0 || !sleep.For(w.stopped, delay) {
			break
		}
	}
	return nil
}

func (w *retryingExporter) export(spans []sdktrace.ReadOnlySpan, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(w.stopped, timeout)
	defer cancel()
	return w.SpanExporter.ExportSpans(ctx, spans)
}

// logChange logs the result of an export, if the previous one had the opposite result.
func (w *retryingExporter) logChange(err error, delay time.Duration) {
	isFailing := err != nil
	wasFailing := w.failing.Swap(isFailing)
	switch {
	case isFailing == wasFailing, w.stopped.Err() != nil:
	case !isFailing:
		w.logger.Info("trace export resumed")
	case delay > 0:
		w.logger.Warn("trace export is delayed by the collector", "for", delay, "err", truncateError(err),
			"hint", "the collector is overloaded; consumer groups and Kafka traffic are not affected")
	default:
		w.logger.Warn("trace export failed, dropping spans", "err", truncateError(err), "hint", w.failureHint)
	}
}

// close flushes the queue, and then aborts any export.
func (w *retryingExporter) close() {
	timeout := flushTimeout
	if w.failing.Load() {
		timeout = failingFlushTimeout
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	_ = w.queue.Shutdown(ctx)
	w.stop()
}
