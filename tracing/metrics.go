package tracing

import (
	"slices"
	"sync/atomic"
	"time"
)

// apiKeys is one more than the largest api key with its own counter; unknown keys share one.
const apiKeys = 100

// errorCodes is one more than the largest error code with its own counter; others share one.
const errorCodes = 150

// paddedCounter keeps two hot counters off one cache line.
type paddedCounter struct {
	atomic.Int64
	_ [56]byte
}

// Metrics are a sidecar's counters and gauges. The zero value counts; a nil *Metrics counts nothing. All methods may be
// called from any goroutine.
type Metrics struct {
	series         [seriesCount]paddedCounter
	requests       [apiKeys + 1]atomic.Int64
	errors         [errorCodes + 1]atomic.Int64
	protocolErrors [protocolErrorCount]atomic.Int64
	peerRejections [peerRejectionCount]atomic.Int64
	refusals       [len(refusalLabels)]atomic.Int64
	groups         atomic.Pointer[Groups]
	latencies      [apiKeys + 1]histogram
	timings        [timingCount]histogram
}

// Add moves a counter or gauge by n.
func (m *Metrics) Add(s Series, n int64) {
	if m != nil {
		m.series[s].Add(n)
	}
}

// Set puts a gauge to v.
func (m *Metrics) Set(s Series, v int64) {
	if m != nil {
		m.series[s].Store(v)
	}
}

// Value reads a series; 0 on nil.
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

// Answered records how long a client has waited for a reply.
func (m *Metrics) Answered(apiKey int16, took time.Duration) {
	if m != nil {
		m.latencies[apiKeyIndex(apiKey)].observe(took)
	}
}

// Took records how long something took.
func (m *Metrics) Took(t Timing, took time.Duration) {
	if m != nil {
		m.timings[t].observe(took)
	}
}

// apiKeyIndex returns the place of an api key with its own counter, or the shared one.
func apiKeyIndex(apiKey int16) int16 {
	if apiKey < 0 || apiKey >= apiKeys {
		return apiKeys
	}
	return apiKey
}

// Error counts a Kafka error in a group reply; 0 is none.
func (m *Metrics) Error(code int16) {
	if m == nil || code == 0 {
		return
	}
	if code < 0 || code >= errorCodes { // -1 is UNKNOWN_SERVER_ERROR
		code = errorCodes
	}
	m.errors[code].Add(1)
}

// Mistake counts a client connection closed for invalid data.
func (m *Metrics) Mistake(k Mistake) {
	if m != nil && k < protocolErrorCount {
		m.protocolErrors[k].Add(1)
	}
}

// Stranger counts a connection to the peer port that was closed before anything was exchanged.
func (m *Metrics) Stranger(why Stranger) {
	if m != nil && why < peerRejectionCount {
		m.peerRejections[why].Add(1)
	}
}

// Strangers is how many connections to the peer port were closed for that reason.
func (m *Metrics) Strangers(why Stranger) int64 {
	if m == nil || why >= peerRejectionCount {
		return 0
	}
	return m.peerRejections[why].Load()
}

// Refused counts a client's request that was refused for that reason.
func (m *Metrics) Refused(reason string) {
	if m != nil {
		m.refusals[refusalIndex(reason)].Add(1)
	}
}

// Refusals is how many were refused for that reason.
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

// exportedValue is a series' value in the unit of its name.
func (m *Metrics) exportedValue(s Series) float64 {
	value := m.Value(s)
	if series[s].kind == durationGauge {
		return time.Duration(value).Seconds()
	}
	return float64(value)
}

// Snapshot returns every series by its exported name, as in /metrics.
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
