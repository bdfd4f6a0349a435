//go:build e2e

package transactions

import (
	"fmt"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// A librdkafka producer keeps committing offsets after its sidecar restarts, which makes it discard its group's
// coordinator. See expectOffsetCommit in the proxy.
func TestLibrdkafkaProducerFindsItsCoordinatorAgain(t *testing.T) {
	t.Parallel()
	const perStep = 20
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k)
	g := rig.NewCopyGroup(t, k, rig.Copiers()["librdkafka"], s.Addr(), "rediscover")
	member, written := g.Join(t, "50"), 0
	copyMore := func(when string) {
		t.Helper()
		rig.Produce(t, k.Addrs(), g.From, written, written+perStep)
		written += perStep
		wait.NoError(t, func() error {
			if n := rig.CopiedCount(member); n < written {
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
	rig.Check(t, err)
	rig.Check(t, s.Up())
	copyMore("after the sidecar has restarted")

	g.Leave(t)
	rig.CheckExactlyOnce(t, k.Addrs(), g.To, written)
}
