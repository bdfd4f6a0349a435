package tracing

import (
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/sdk/metric/metricdata"
)

// bucketBounds are the upper bounds of the buckets of every histogram. Two per power of ten are enough to tell memory
// access, disk writes and stalls apart, and keep scrapes small.
var bucketBounds = [...]time.Duration{
	100 * time.Microsecond, 300 * time.Microsecond,
	time.Millisecond, 3 * time.Millisecond,
	10 * time.Millisecond, 30 * time.Millisecond,
	100 * time.Millisecond, 300 * time.Millisecond,
	time.Second, 3 * time.Second,
	10 * time.Second,
}

// bucketBoundsSeconds is bucketBounds in the form that OpenTelemetry needs.
var bucketBoundsSeconds = func() (seconds []float64) {
	for _, end := range bucketBounds {
		seconds = append(seconds, end.Seconds())
	}
	return seconds
}()

// histogram is a lock-free histogram of durations. A read may see a concurrent observation in the buckets but not yet
// in the sum.
type histogram struct {
	buckets [len(bucketBounds) + 1]atomic.Uint64 // the last bucket is +Inf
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
