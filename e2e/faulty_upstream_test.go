//go:build e2e

package e2e

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A group cannot be imported from a broker whose OffsetFetch responses are a byte short, so it waits, and the sidecar
// says what is wrong. Tansu 0.6.0 has that fault only in a fetch of all topics, which the sidecar can do without.
func TestGroupWaitsWhileOffsetFetchIsUndecodable(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	const name = "undecodable"
	var likeTansu atomic.Bool
	relay := &lab.Relay{OnResponse: func(e *lab.Exchange) error {
		if e.Key != kmsg.OffsetFetch {
			return nil
		}
		req, err := e.DecodeRequest()
		if req.(*kmsg.OffsetFetchRequest).Topics == nil || !likeTansu.Load() {
			e.Response = e.Response[:len(e.Response)-1]
		}
		return err
	}}
	check(t, relay.Start(k.Addrs()))
	t.Cleanup(relay.Close)
	s := newSidecar(t, relay.Addr(), "--upstream-offsets", "import")
	check(t, s.Up())
	produce(t, k.Addrs(), createTopic(t, k, name, 1), 0, 10)
	seedOffset(t, newAdmin(t, k.Addrs()), name, 4, name)

	if err := dialRaw(t, s.Addr()).simpleCommit(name, name, 10); !errors.Is(err, kerr.CoordinatorNotAvailable) {
		t.Errorf("a commit returned %v, want COORDINATOR_NOT_AVAILABLE", err)
	}
	checkContains(t, s.Tail(100), "cannot decode upstream response")
	status, _ := tryCLI(t, "status", "--admin", s.AdminAddr())
	checkContains(t, status, "decode", "OffsetFetch")
	likeTansu.Store(true)
	consumeRange(t, s.Addr(), name, 4, 10)
}

func TestDoctorRecognizesRedpanda(t *testing.T) {
	t.Parallel()
	r := startRedpanda(t, sharedKafka(t, lab.Newest))
	s := newSidecar(t, r.Addr())
	check(t, s.Up())
	out, err := tryCLI(t, "doctor", "--upstream", r.Addr(), "--admin", s.AdminAddr(), "--listen", s.Addr(), "--http", "off",
		"--gossip", "127.0.0.1:0", "--peer", "127.0.0.1:0", "--data-dir", s.Dir)
	check(t, err)
	checkContains(t, out, "Redpanda", "topic ids")
}
