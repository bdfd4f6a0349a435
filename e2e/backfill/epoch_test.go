//go:build e2e

package backfill

import (
	"syscall"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

// kafka-python sends the leader epoch of its last record, which no longer fits once the worker has moved its fetch.
func TestFetchMovesPastALeaderChangeByKey(t *testing.T) {
	s := newScene(t, rig.OwnKafka(t, lab.Newest), 1)
	s.produce(0, keyed(100))
	s.produce(0, values(100))
	rig.Check(t, s.kafka.Brokers[0].Signal(syscall.SIGTERM))
	_, err := s.kafka.Brokers[0].Wait()
	rig.Check(t, err)
	rig.RestoreBrokers(t, s.kafka)
	s.produce(0, values(1000))
	s.produce(0, keyed(100))
	s.addRange(0, 0, 1300)
	s.moveGroupToStart()

	p := s.start(s.driver(rig.AllWorkers()["kafka-python-eager-auto"]),
		"--by-key", "--workers", "2", "--retries", "0", "--stall-timeout", "30s", "--rate", "200")
	s.expectExact(p)
	s.checkOrder(p)
}
