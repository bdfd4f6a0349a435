package coordinator

import (
	"fmt"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
)

// hangTopicLookups commits an offset, which caches the topic's metadata, and then makes further lookups hang.
func (w *mirrored) hangTopicLookups() *cachedTopics {
	topics := &cachedTopics{onlyOrders: w.Topics, id: [16]byte{1}, at: time.Now()}
	w.useTopics(topics)
	w.ExpectEqual(w.SubmitAndWait(commit("orders", 1), time.Second), "NONE")
	topics.hangs = true
	return topics
}

// A new connection waits briefly, once. Existing connections do not wait.
func TestHangingUpstreamBarelyAffectsClients(t *testing.T) {
	withMirror(t, ownership.Modes{Other: ownership.Off}, func(w *mirrored) {
		w.hangTopicLookups()
		began := time.Now()
		for offset := int64(2); offset < 10; offset++ {
			w.ExpectEqual(w.SubmitAndWait(commit("orders", offset), 5*time.Second), "NONE")
			w.ExpectEqual(w.SubmitAndWait(fetch(), 5*time.Second), fmt.Sprint(offset))
		}
		if took := time.Since(began); took > 2*refreshTimeout {
			t.Errorf("it took %v", took)
		}
	})
}

// librdkafka times out a heartbeat after one interval. It then sends FindCoordinator on a connection that is stuck
// behind a fetch, and loses its membership.
func TestHangingUpstreamDoesNotTimeOutKIP848Join(t *testing.T) {
	withMirror(t, ownership.Modes{Other: ownership.Off}, func(w *mirrored) {
		topics := w.hangTopicLookups()
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.ConsumerHeartbeat("a", 0), 2*refreshTimeout), "NONE epoch 2 [0 1 2]")

		// The slow lookup does not make a later request skip its own.
		topics.hangs = false
		w.Topics.Recreations.Add(1)
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "-1")
	})
}

// Cached metadata may be stale when a topic is recreated. New commits belong to the new topic, and earlier ones do not.
func TestRecreatedTopicIsDetectedBeforeItsOffsets(t *testing.T) {
	withMirror(t, ownership.Modes{Other: ownership.Off}, func(w *mirrored) {
		orders := w.Topics
		w.useTopics(&cachedTopics{onlyOrders: orders})
		fetched := fetch() // without a join, like a consumer with manually assigned partitions
		w.ExpectEqual(w.SubmitAndWait(fetched, time.Second), "-1")
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 20), time.Second), "NONE")
		orders.Recreations.Add(1)
		w.ExpectEqual(w.SubmitAndWait(fetched, time.Second), "-1")
		w.readState(func(s *group.State) {
			look, ok := s.Describe("g", w.topics)
			if look.Decode(); !ok || len(look.Offsets) > 0 {
				t.Errorf("what humans are shown is not what clients are: %v", look.Offsets)
			}
		})
		orders.Recreations.Add(1)
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 1), time.Second), "NONE")
		time.Sleep(time.Minute)
		w.ExpectEqual(w.SubmitAndWait(fetched, time.Second), "1")

		goesOn := newSession(w.Coordinator, 200)
		for range 10 {
			goesOn.Submit(commit("orders", 2)).Expect(t, "NONE")
			time.Sleep(5 * time.Second)
		}
		time.Sleep(5 * time.Second)
		orders.Recreations.Add(1)
		goesOn.Submit(commit("orders", 3)).Expect(t, "NONE")
		time.Sleep(time.Minute)
		w.ExpectEqual(w.SubmitAndWait(fetched, time.Second), "3")
	})
}
