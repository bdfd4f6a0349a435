//go:build e2e

package ownership

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A group cannot be imported from a broker whose OffsetFetch responses are a byte short, so it waits, and the sidecar
// says what is wrong. Tansu 0.6.0 has that fault only in a fetch of all topics, which the sidecar can do without.
func TestGroupWaitsWhileOffsetFetchIsUndecodable(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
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
	rig.Check(t, relay.Start(k.Addrs()))
	t.Cleanup(relay.Close)
	s := rig.NewSidecar(t, relay.Addr(), "--upstream-offsets", "import")
	rig.Check(t, s.Up())
	rig.Produce(t, k.Addrs(), rig.CreateTopic(t, k, name, 1), 0, 10)
	rig.SeedOffset(t, rig.NewAdmin(t, k.Addrs()), name, 4, name)

	if err := rig.DialRaw(t, s.Addr()).SimpleCommit(name, name, 10); !errors.Is(err, kerr.CoordinatorNotAvailable) {
		t.Errorf("a commit returned %v, want COORDINATOR_NOT_AVAILABLE", err)
	}
	rig.CheckContains(t, s.Tail(100), "cannot decode upstream response")
	status, _ := rig.TryCLI(t, "status", "--admin", s.AdminAddr())
	rig.CheckContains(t, status, "decode", "OffsetFetch")
	likeTansu.Store(true)
	rig.ConsumeRange(t, s.Addr(), name, 4, 10)
}
