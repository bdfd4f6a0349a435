//go:build e2e

package ownership

import (
	"fmt"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// The sidecar stops while its placeholder's first join waits for the broker's initial rebalance delay. The other tests
// turn that delay off.
func TestFinalOffsetOfShortJobIsMirrored(t *testing.T) {
	t.Parallel()
	k := rig.OwnKafkaWith(t, lab.KafkaConfig{Props: map[string]string{"group.initial.rebalance.delay.ms": "3000"}})
	topic, admin := rig.CreateTopic(t, k, "short", 1), rig.NewAdmin(t, k.Brokers[0].Addr())
	s := rig.StartSidecar(t, k, "--max-drain", "25s", "--direct-consumers", "reject") // which claims groups without members too
	conn := rig.DialRaw(t, s.Addr())
	// A new Kafka first creates __consumer_offsets.
	wait.NoError(t, func() error { return conn.SimpleCommit("first", topic, 1) })
	rig.Check(t, conn.SimpleCommit("job", topic, 5))
	wait.NoError(t, func() error {
		groups, err := admin.DescribeGroups(t.Context(), "job")
		if err == nil && len(groups["job"].Members) == 0 {
			err = fmt.Errorf("the placeholder is not joining: %+v", groups["job"])
		}
		return err
	})
	rig.Check(t, conn.SimpleCommit("job", topic, 6))
	conn.Close()
	if status, err := s.Terminate(); status != 0 || err != nil {
		t.Fatalf("exit status %d, %v", status, err)
	}
	offsets, err := admin.FetchOffsets(t.Context(), "job")
	if o, _ := offsets.Lookup(topic, 0); o.At != 6 || err != nil {
		t.Errorf("the upstream offset is %d, want 6 (%v)", o.At, err)
	}
}
