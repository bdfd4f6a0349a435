package hostnet

import (
	"context"
	"net"
	"testing"
)

// The proxy splices and sets socket options only on a *net.TCPConn.
func TestThisMachineReturnsUnwrappedConnections(t *testing.T) {
	for name, host := range map[string]Host{
		"zero value":    {},
		"WithKeepAlive": Host{}.WithKeepAlive(net.KeepAliveConfig{Enable: true}),
	} {
		listener, err := host.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer listener.Close()

		for _, dial := range []func(context.Context, string, string) (net.Conn, error){host.Dial, host.Connect} {
			client, err := dial(t.Context(), "tcp", listener.Addr().String())
			if err != nil {
				t.Fatal(err)
			}
			server, err := listener.Accept()
			if err != nil {
				t.Fatal(err)
			}
			for _, conn := range []net.Conn{client, server} {
				if _, ok := conn.(*net.TCPConn); !ok {
					t.Errorf("%s: got a %T, want a *net.TCPConn", name, conn)
				}
				conn.Close()
			}
		}
	}
}
