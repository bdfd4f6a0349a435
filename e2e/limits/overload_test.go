//go:build e2e

package limits

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kerr"
)

// A sidecar with 256 MiB gets more load than it is sized for, with the dashboard open. It may be slow and return
// retriable errors, but it must not crash or return a wrong offset.
func TestOverloadInLittleMemoryIsSurvived(t *testing.T) {
	rig.LongOnly(t, "it takes a quarter of an hour")
	k := rig.OwnKafkaWith(t, lab.KafkaConfig{Heap: "2g"}) // all offsets are mirrored to it
	name := rig.CreateTopic(t, k, "worst-loads", 5000)
	grown, err := rig.NewAdmin(t, k.Addrs()).UpdatePartitions(t.Context(), 10000, name) // Kafka limits the partitions per request
	rig.Check(t, err)
	rig.Check(t, grown.Error())
	for loadName, load := range map[string]struct {
		lab.CommitLoad
		duration    time.Duration
		mustSucceed bool // no commit may fail
	}{
		"30 groups of 10,000 partitions every 3 s": {lab.CommitLoad{Groups: 30, Partitions: 10000,
			Interval: 3 * time.Second}, 2 * time.Minute, false},
		"300,000 offsets of 300 new groups at once": {lab.CommitLoad{Groups: 300, Partitions: 1000,
			GroupsPerConn: 5, Rounds: 1}, 2 * time.Minute, true},
		"4,096 connections that commit each second": {lab.CommitLoad{Groups: 4096, Partitions: 1,
			Interval: time.Second}, 2 * time.Minute, false},
		"a million offsets at once": {lab.CommitLoad{Groups: 1000, Partitions: 1000,
			GroupsPerConn: 10, Rounds: 1}, 3 * time.Minute, false},
		"a million new groups": {lab.CommitLoad{Groups: 1_000_000, Partitions: 1,
			GroupsPerConn: 4000, Rounds: 1}, 3 * time.Minute, false},
	} {
		t.Run(loadName, func(t *testing.T) {
			s, cgroup := startMemoryLimitedSidecar(t, k,
				"--cluster", fmt.Sprintf("load-%d-%d", load.Groups, load.Partitions))
			openDashboard(t, s)
			wait.NoError(t, func() error { return rig.DialRaw(t, s.Addr()).SimpleCommit("first", name, 1) }) // a new Kafka first creates __consumer_offsets
			ctx, cancel := context.WithTimeout(t.Context(), load.duration)
			defer cancel()
			load.Addr, load.Topic, load.Prefix = s.Addr(), name, strings.ReplaceAll(t.Name(), "/", "-")
			result := load.Run(ctx, 0)
			checkSurvived(t, s, cgroup, result)
			t.Logf("%d failed: %v", result.Failures(), result.Failed)
			if load.mustSucceed && result.Failures() > 0 || result.Commits == 0 {
				t.Error("commits failed")
			}
			for text := range result.Failed {
				if strings.HasPrefix(text, "connection: ") { // over --max-connections; clients reconnect
					continue
				}
				if !slices.ContainsFunc([]error{kerr.CoordinatorNotAvailable, kerr.CoordinatorLoadInProgress}, func(err error) bool { return text == err.Error() }) {
					t.Errorf("got the non-retriable error %q", text)
				}
			}
			wait.NoError(t, func() error { return load.Verify(result) })
			if status, err := s.Terminate(); err != nil || status != 0 {
				t.Error(errors.Join(err, errors.New("the sidecar did not exit cleanly")))
			}
		})
	}
}
