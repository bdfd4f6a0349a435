package replicate

import (
	"time"

	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// maxTracedEntryAge is how old an entry may be to appear in its trace. A replica that was away gets older ones, for which no
// client has waited.
const maxTracedEntryAge = time.Minute

// traceEntries makes a span, from began until now, in the trace of each entry that has one. An entry carries its trace in
// raft's Extensions.
func traceEntries(t *tracing.Tracer, name tracing.SpanName, entries []*raft.Log, startTime time.Time, attributes ...tracing.Attr) {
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
