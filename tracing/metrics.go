package tracing

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/health"
)

// apiKeys is the number of API keys that have their own counter. All other keys share one.
const apiKeys = 100

// errorCodes is the number of error codes that have their own counter. All other codes share one.
const errorCodes = 150

// paddedCounter fills a cache line, to avoid false sharing between hot counters.
type paddedCounter struct {
	atomic.Int64
	_ [56]byte
}

// Metrics holds a sidecar's counters, gauges and histograms. The zero value is ready to use, and a nil *Metrics counts
// nothing. It is safe for concurrent use.
type Metrics struct {
	series         [seriesCount]paddedCounter
	requests       [apiKeys + 1]atomic.Int64
	errors         [errorCodes + 1]atomic.Int64
	protocolErrors [protocolErrorCount]atomic.Int64
	peerRejections [peerRejectionCount]atomic.Int64
	refusals       [len(refusalLabels)]atomic.Int64
	groups         atomic.Pointer[func() *health.Groups]
	histograms     atomic.Pointer[histograms] // nil until a Telemetry exports them
}

// Add adds n to a counter or gauge.
func (m *Metrics) Add(s Series, n int64) {
	if m != nil {
		m.series[s].Add(n)
	}
}

// Set sets a gauge to v.
func (m *Metrics) Set(s Series, v int64) {
	if m != nil {
		m.series[s].Store(v)
	}
}

// Value returns the current value of a series, or 0 if m is nil.
func (m *Metrics) Value(s Series) int64 {
	if m == nil {
		return 0
	}
	return m.series[s].Load()
}

// Request counts a request read from a client.
func (m *Metrics) Request(apiKey int16) {
	if m != nil {
		m.requests[apiKeyIndex(apiKey)].Add(1)
	}
}

// ObserveLatency records how long a client waited for a response.
func (m *Metrics) ObserveLatency(apiKey int16, took time.Duration) {
	if m == nil {
		return
	}
	for h := m.histograms.Load(); h != nil; h = h.next {
		h.latency.Record(context.Background(), took.Seconds(), h.byAPI[apiKeyIndex(apiKey)]...)
	}
}

// Observe adds a duration to a histogram.
func (m *Metrics) Observe(t Timing, took time.Duration) {
	if m == nil {
		return
	}
	for h := m.histograms.Load(); h != nil; h = h.next {
		h.timings[t].Record(context.Background(), took.Seconds())
	}
}

// apiKeyIndex returns the counter index for an API key.
func apiKeyIndex(apiKey int16) int16 {
	if apiKey < 0 || apiKey >= apiKeys {
		return apiKeys
	}
	return apiKey
}

// Error counts a Kafka error code in a group response. It ignores code 0.
func (m *Metrics) Error(code int16) {
	if m == nil || code == 0 {
		return
	}
	if code < 0 || code >= errorCodes { // -1 is UNKNOWN_SERVER_ERROR
		code = errorCodes
	}
	m.errors[code].Add(1)
}

// ProtocolError counts a client connection closed for invalid data.
func (m *Metrics) ProtocolError(k ProtocolError) {
	if m != nil && k < protocolErrorCount {
		m.protocolErrors[k].Add(1)
	}
}

// PeerRejected counts a rejected peer connection or gossip message.
func (m *Metrics) PeerRejected(why PeerRejection) {
	if m != nil && why < peerRejectionCount {
		m.peerRejections[why].Add(1)
	}
}

// PeerRejections returns the number of peer rejections for the given reason.
func (m *Metrics) PeerRejections(why PeerRejection) int64 {
	if m == nil || why >= peerRejectionCount {
		return 0
	}
	return m.peerRejections[why].Load()
}

// Refused counts a client request that was refused for the given reason.
func (m *Metrics) Refused(reason string) {
	if m != nil {
		m.refusals[refusalIndex(reason)].Add(1)
	}
}

// Refusals returns the number of client requests refused for the given reason.
func (m *Metrics) Refusals(reason string) int64 {
	if m == nil {
		return 0
	}
	return m.refusals[refusalIndex(reason)].Load()
}

func refusalIndex(reason string) int {
	if i := slices.Index(refusalLabels[:], reason); i >= 0 {
		return i
	}
	return len(refusalLabels) - 1
}

// exportedValue returns the value of a series in its exported unit.
func (m *Metrics) exportedValue(s Series) float64 {
	value := m.Value(s)
	if series[s].kind == durationGauge {
		return time.Duration(value).Seconds()
	}
	return float64(value)
}

// Snapshot returns the value of every series, keyed by its name in /metrics.
func (m *Metrics) Snapshot() map[string]float64 {
	if m == nil {
		return nil
	}
	all := make(map[string]float64, seriesCount)
	for s := range Series(seriesCount) {
		all[series[s].name] = m.exportedValue(s)
	}
	return all
}
