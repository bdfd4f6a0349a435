package part

import (
	"slices"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/batch"
	"github.com/twmb/franz-go/pkg/kgo"
)

// readAll fetches up to an offset, and returns when each record arrived.
func (h *harness) readAll(stop int64) (arrivals []time.Duration) {
	began := h.now
	for position := int64(0); position < stop; {
		var offsets []int64
		offsets, position = h.fetch(position, 1<<20)
		arrivals = append(arrivals, slices.Repeat([]time.Duration{h.now.Sub(began)}, len(offsets))...)
		if h.delay > emptyDelay {
			h.Fatalf("a response was delayed by %v", h.delay)
		}
		h.pass(h.delay)
		h.expectPhase(Reading)
	}
	return arrivals
}

func TestRateIsSmoothWithEitherSplit(t *testing.T) {
	const rate, records = 20, 1000
	for _, share := range []Share{{}, {Parts: 2}} {
		options := usual
		options.Rate = rate
		h := harnessFor(t, Task{Ranges: pieces(0, records), Share: share}, options)
		h.end = 2 * records
		h.log = [][]byte{encode(1, 0, records-1, span(0, records)...)}
		h.join("t")

		arrivals := h.readAll(records)
		for i, at := range arrivals[rate*3/2:] {
			if took := at - arrivals[i]; took < time.Second {
				t.Fatalf("with %d parts by key, 1.5 times the rate arrived within %v", share.Parts, took)
			}
		}
		if took := arrivals[records-1]; took > records/rate*time.Second {
			t.Errorf("with %d parts by key, the last record came after %v", share.Parts, took)
		}
	}
}

func TestConcurrentFetchesShareTheRate(t *testing.T) {
	options := usual
	options.Rate = 20
	h := joined(t, 0, 40, options)
	h.duringFetch = func() {
		h.duringFetch = nil
		h.expectFetch(0, 0, 1, 2, 3)
	}
	h.expectFetch(0)
}

func TestRateHoldsWithUncutBatchesThatTakeLongerThanEveryTimeout(t *testing.T) {
	client, err := kgo.NewClient(kgo.MaxDecompressBatchBytes(1))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	h := joined(t, 0, 40, Options{Rate: 1, StallTimeout: 2 * time.Second, AnyOrder: true})
	h.decoder = batch.NewDecoder(client)
	for i := range int64(4) {
		h.log[i] = encode(1, 10*i, 10*i+9, span(10*i, 10*i+10)...)
	}
	if took := h.readAll(40)[39]; took != 30*time.Second || len(h.Progress().Warnings) != 1 {
		t.Errorf("the last batch came after %v, with the warnings %q; want 30s and one", took, h.Progress().Warnings)
	}
}
