//go:build e2e

package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// A librdkafka producer keeps committing offsets after its sidecar restarts, which makes it discard its group's
// coordinator. See expectOffsetCommit in the proxy.
func TestLibrdkafkaProducerFindsItsCoordinatorAgain(t *testing.T) {
	t.Parallel()
	const perStep = 20
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k)
	g := newCopyGroup(t, k, copiers()["librdkafka"], s.Addr(), "rediscover")
	member, written := g.join(t, "50"), 0
	copyMore := func(when string) {
		t.Helper()
		produce(t, k.Addrs(), g.from, written, written+perStep)
		written += perStep
		wait.NoError(t, func() error {
			if n := copiedCount(member); n < written {
				return fmt.Errorf("%s, %d of %d records are copied", when, n, written)
			}
			return nil
		})
	}
	copyMore("at first")

	mark := member.Mark()
	s.Kill()
	_, err := member.WaitLine(mark, func(line string) bool {
		return strings.Contains(line, "#producer") && strings.Contains(line, "Connection refused")
	})
	check(t, err)
	check(t, s.Up())
	copyMore("after the sidecar has restarted")

	g.leave(t)
	checkExactlyOnce(t, k.Addrs(), g.to, written)
}
