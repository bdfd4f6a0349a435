package tracing

import (
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/sdk/metric/metricdata"
)

// bucketBounds are where the buckets of every histogram end: two per power of ten distinguish memory, a disk and a pause, and cost a
// scraper little.
var bucketBounds = [...]time.Duration{
	100 * time.Microsecond, 300 * time.Microsecond, time.Millisecond, 3 * time.Millisecond, 10 * time.Millisecond,
	30 * time.Millisecond, 100 * time.Millisecond, 300 * time.Millisecond, time.Second, 3 * time.Second, 10 * time.Second,
}

// bucketBoundsSeconds are the same in OpenTelemetry's form.
var bucketBoundsSeconds = func() (seconds []float64) {
	for _, end := range bucketBounds {
		seconds = append(seconds, end.Seconds())
	}
	return seconds
}()

// histogram counts how often something took how long. It is read while it is written, so its parts may differ by events just
// being counted.
type histogram struct {
	buckets [len(bucketBounds) + 1]atomic.Uint64 // the last is for all that took longer
	sum     atomic.Int64                         // nanoseconds
}

func (h *histogram) observe(took time.Duration) {
	i := 0
	for i < len(bucketBounds) && took > bucketBounds[i] {
		i++
	}
	h.buckets[i].Add(1)
	h.sum.Add(int64(took))
}

func (h *histogram) count() (n uint64) {
	for i := range h.buckets {
		n += h.buckets[i].Load()
	}
	return n
}

func (h *histogram) read() metricdata.HistogramDataPoint[float64] {
	counts := make([]uint64, len(h.buckets))
	total := uint64(0)
	for i := range h.buckets {
		counts[i] = h.buckets[i].Load()
		total += counts[i]
	}
	return metricdata.HistogramDataPoint[float64]{
		Count: total, Bounds: bucketBoundsSeconds, BucketCounts: counts, Sum: time.Duration(h.sum.Load()).Seconds(),
	}
}
