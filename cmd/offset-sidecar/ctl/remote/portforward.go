package remote

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"syscall"

	"github.com/offset-sidecar/offset-sidecar/internal/slowlock"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
)

// RefusedLocally reports whether err means that nothing listens on a loopback address, as when it is not forwarded.
func RefusedLocally(addr string, err error) bool {
	host, _, _ := net.SplitHostPort(addr)
	return settings.IsLoopback(host) && errors.Is(err, syscall.ECONNREFUSED)
}

// ForwardHint returns a suffix for an error message. what describes the ports.
func ForwardHint(what string, ports ...string) string {
	return fmt.Sprintf("; if the sidecar is in a pod, forward %s: 'kubectl port-forward POD %s'",
		what, strings.Join(ports, " "))
}

// ExplainRefusedPorts sets the hint for a broker's port that is closed on this host. It is called at most once, in the
// middle of a dial, and returns "" if the usual hint applies.
func (k *Kafka) ExplainRefusedPorts(hint func() string) {
	k.forwardHint.Store(new(slowlock.OnceValue(hint)))
}
