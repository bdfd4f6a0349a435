package gossip

import (
	"context"
	"fmt"
	"log"
	"net"
	"net/netip"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/offset-sidecar/offset-sidecar/internal/hostnet"
)

// fakeNetwork is a hostnet.Stack that cannot carry memberlist's transport, which opens sockets of this machine.
type fakeNetwork interface {
	// ListenGossip returns a transport at addr, and its port number.
	ListenGossip(addr string) (memberlist.NodeAwareTransport, int, error)
}

// port is the bound gossip port. Its dials end with the Pool, which would otherwise close only after their timeout.
type port struct {
	memberlist.NodeAwareTransport
	number int
	host   hostnet.Host
	ctx    context.Context
	cancel context.CancelFunc
}

// openPort binds one port number for TCP and UDP. 0 picks a free one.
func openPort(host hostnet.Host, ip string, number int, logger *log.Logger) (*port, error) {
	p := &port{host: host}
	var err error
	if fake, ok := host.Stack().(fakeNetwork); ok {
		p.NodeAwareTransport, p.number, err = fake.ListenGossip(net.JoinHostPort(ip, fmt.Sprint(number)))
	} else {
		p.NodeAwareTransport, p.number, err = listen(ip, number, logger)
	}
	if err != nil {
		return nil, err
	}

	p.ctx, p.cancel = context.WithCancel(context.Background())
	return p, nil
}

// listen opens memberlist's transport, and returns its port number.
func listen(ip string, number int, logger *log.Logger) (*memberlist.NetTransport, int, error) {
	// memberlist would bind all addresses in place of one that it cannot parse.
	if addr, _ := netip.ParseAddr(ip); addr.Zone() != "" {
		return nil, 0, fmt.Errorf("%s has an IPv6 zone, which gossip does not support", ip)
	}

	config := &memberlist.NetTransportConfig{BindAddrs: []string{ip}, BindPort: number, Logger: logger}
	transport, err := memberlist.NewNetTransport(config)

	// A number that was picked as free for TCP may be in use for UDP.
	for picks := 1; err != nil && number == 0 && picks < 10; picks++ {
		transport, err = memberlist.NewNetTransport(config)
	}
	if err != nil {
		return nil, 0, err
	}
	return transport, transport.GetAutoBindPort(), nil
}

// DialAddressTimeout is how memberlist opens its connections.
func (p *port) DialAddressTimeout(to memberlist.Address, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(p.ctx, timeout)
	defer cancel()
	return p.host.Connect(ctx, "tcp", to.Addr)
}

// abandon closes a port that memberlist does not read. Shutdown alone would wait forever if traffic has arrived.
func (p *port) abandon() error {
	p.cancel()
	result := make(chan error)
	go func() { result <- p.Shutdown() }()

	for {
		select {
		case <-p.PacketCh():
		case conn := <-p.StreamCh():
			_ = conn.Close()
		case err := <-result:
			return err
		}
	}
}
