package remote

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/hostnet"
	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
)

func TestRefusedConnectionsNameThePortsToForward(t *testing.T) {
	closed, err := loopback.Reserve(1)
	if err != nil {
		t.Fatal(err)
	}
	expect := func(err error, ports string) {
		t.Helper()
		if want := "'kubectl port-forward POD " + ports + "'"; !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
	expect(adminError(hostnet.Host{}, "127.0.0.1:19091", syscall.ECONNREFUSED), "19091")
	_, err = Connect(t.Context(), memnet.Net(t), "--bootstrap", fmt.Sprint("127.0.0.1:", closed), nil)
	expect(err, fmt.Sprint(closed))
}
