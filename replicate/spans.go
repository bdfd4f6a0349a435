package replicate

import (
	"time"

	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// maxTracedEntryAge is the age beyond which entries are not traced. Older entries go to replicas that are catching up,
// and no client is waiting for them.
const maxTracedEntryAge = time.Minute

// traceEntries records a span from startTime until now for each traced entry. The trace context is carried in
// raft.Log.Extensions.
func traceEntries(
	t *tracing.Tracer, name tracing.SpanName, entries []*raft.Log, startTime time.Time, attributes ...tracing.Attr,
) {
	for _, e := range entries {
		if len(e.Extensions) == 0 || time.Since(e.AppendedAt).Abs() > maxTracedEntryAge {
			continue
		}
		span := t.Continue(name, e.Extensions, startTime)
		span.Set(tracing.AttrIndex.Int64(int64(e.Index)))
		span.Set(attributes...)
		span.End()
	}
}
