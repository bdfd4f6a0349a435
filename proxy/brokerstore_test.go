package proxy_test

import (
	"fmt"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func newOnlyBroker(t *testing.T) (b *fakeBroker) {
	b = newBroker(t, 0, func(r request) []byte {
		if r.APIKey == int16(kmsg.Metadata) {
			return metadataOf(b)(r)
		}
		return echoBody(r)
	})
	return b
}

// produceThrough sends a Produce request, and waits for a response or for the connection to close.
func produceThrough(t *testing.T, addr string) {
	req := versioned(kmsg.NewPtrProduceRequest(), 3)
	req.Acks = 1
	c := dial(t, addr)
	c.send(1, req)
	_, _ = readFrame(c)
}

func produceCount(b *fakeBroker) (count int) {
	for _, r := range b.requests() {
		if r.APIKey == int16(kmsg.Produce) {
			count++
		}
	}
	return count
}

// The bootstrap servers in this test are down.
func TestSavedAddressesAreUsedOnlyWithTheSameUpstream(t *testing.T) {
	for name, test := range map[string]struct {
		upstream []string
		want     int
	}{
		"same":      {[]string{"127.0.0.1:1", "127.0.0.1:2"}, 4},
		"reordered": {[]string{"127.0.0.1:2", "127.0.0.1:1"}, 4},
		"other":     {[]string{"127.0.0.1:3"}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			previous, store := newOnlyBroker(t), &memory{}
			c := config("127.0.0.1:1")
			c.Upstream = append(c.Upstream, "127.0.0.1:2")
			start(t, c, func(s *testProxy) { s.store = store; s.brokers.set(previous.broker()) }).stop()

			c.Upstream = test.upstream
			for range 2 {
				s := start(t, c, func(s *testProxy) { s.store = store })
				produceThrough(t, s.Addr().String())
				produceThrough(t, s.Addrs()[0])
				s.stop()
			}
			if got := produceCount(previous); got != test.want {
				t.Errorf("the saved broker got %d Produce requests, want %d", got, test.want)
			}
		})
	}
}

// A running client knows only its broker's port, and the sidecar may have no login with which to list the brokers.
func TestBrokerPortLeadsToTheNewUpstream(t *testing.T) {
	previous, next, store := newOnlyBroker(t), newOnlyBroker(t), &memory{}
	start(t, config(previous.addr()), func(s *testProxy) { s.store = store; s.brokers.set(previous.broker()) }).stop()

	s := start(t, config(next.addr()), func(s *testProxy) { s.store = store })
	produceThrough(t, s.Addrs()[0])
	dial(t, s.Addrs()[0]).call(metadata())
	produceThrough(t, s.Addrs()[0])
	if len(previous.requests()) != 0 || produceCount(next) != 2 {
		t.Errorf("the previous cluster got %v, and the next one %v", previous.requests(), next.requests())
	}
}

func TestTableOfEarlierVersionIsUsedIfItListsTheUpstream(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		for upstream, want := range map[string]int{"127.0.0.1:1": 1, "127.0.0.1:2": 0} {
			b, store := newOnlyBroker(t), &memory{}
			const table = `{"current":[0,1],"brokers":[{"id":0,"upstream":%q},{"id":1,"upstream":"127.0.0.1:1"}]}`
			if err := store.Put("proxy/brokers", fmt.Appendf(nil, table, b.addr())); err != nil {
				t.Fatal(err)
			}
			s := start(t, config(upstream), func(s *testProxy) { s.store = store })
			produceThrough(t, s.Addrs()[0])
			if got := produceCount(b); got != want {
				t.Errorf("with --upstream %s, the saved broker got %d Produce requests, want %d", upstream, got, want)
			}
		}
	})
}
