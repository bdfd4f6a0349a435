//go:build e2e

package e2e

import (
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Tansu 0.6.0 responds to an OffsetFetch for all topics with one byte too few. A new group cannot be imported from such
// a broker, but it must not hang, and the sidecar must say what is wrong.
func TestNewGroupReadsDespiteUndecodableOffsetFetch(t *testing.T) {
	k := sharedKafka(t, lab.Newest, 1)
	const name = "undecodable"
	relay := &lab.Relay{OnResponse: func(e *lab.Exchange) error {
		if e.Key == kmsg.OffsetFetch {
			e.Response = e.Response[:len(e.Response)-1]
		}
		return nil
	}}
	check(t, relay.Start(k.Addrs()))
	t.Cleanup(relay.Close)
	s := newSidecar(t, relay.Addr(), "--upstream-offsets", "import")
	check(t, s.Up())
	produce(t, k.Addrs(), createTopic(t, k, name, 1), 0, 10)

	consumeRange(t, s.Addr(), name, 0, 10)
	checkContains(t, s.Tail(100), "cannot decode upstream response")
	status, _ := tryCLI(t, "status", "--admin", s.AdminAddr())
	checkContains(t, status, "decode", "OffsetFetch")
}

func TestDoctorRecognizesRedpanda(t *testing.T) {
	r := startRedpanda(t, sharedKafka(t, lab.Newest, 1))
	s := newSidecar(t, r.Addr())
	check(t, s.Up())
	out, err := tryCLI(t, "doctor", "--upstream", r.Addr(), "--admin", s.AdminAddr(), "--listen", s.Addr(), "--http", "off",
		"--gossip", "127.0.0.1:0", "--peer", "127.0.0.1:0", "--data-dir", s.Dir)
	check(t, err)
	checkContains(t, out, "Redpanda", "topic ids")
}
