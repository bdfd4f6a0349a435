package rig

import (
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// Disconnects counts the connections that a client loses.
type Disconnects struct{ atomic.Int32 }

// OnBrokerDisconnect implements kgo.HookBrokerDisconnect.
func (d *Disconnects) OnBrokerDisconnect(kgo.BrokerMetadata, net.Conn) { d.Add(1) }

// NewClient returns a franz-go client that is closed when the test ends.
func NewClient(t *testing.T, addr string, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	cl, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(strings.Split(addr, ",")...),
		kgo.MetadataMinAge(100 * time.Millisecond)}, opts...)...)
	Check(t, err)
	t.Cleanup(cl.CloseAllowingRebalance)
	return cl
}

// NewAdmin is like NewClient for admin requests.
func NewAdmin(t *testing.T, addr string, opts ...kgo.Opt) *kadm.Client {
	t.Helper()
	return kadm.NewClient(NewClient(t, addr, opts...))
}
