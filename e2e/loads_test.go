//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/twmb/franz-go/pkg/kerr"
)

// TestTheWorstLoadsInLittleMemory: more than a sidecar in 256 MiB should be asked for, while somebody looks at its page. It may be slow
// and refuse commits with errors that clients retry; it is never wrong and never gone. Only in the long form.
func TestTheWorstLoadsInLittleMemory(t *testing.T) {
	longOnly(t, "it takes a quarter of an hour")
	k := ownKafka(t, lab.KafkaConfig{Heap: "2g"}) // it gets all these offsets, too
	name := topic(t, k, "worst-loads", 5000)
	more, err := admin(t, k.Addrs()).UpdatePartitions(t.Context(), 10000, name) // Kafka makes fewer at a time
	check(t, err)
	check(t, more.Error())
	for what, load := range map[string]struct {
		lab.Commits
		lasts time.Duration
		whole bool // all of it fits
	}{
		"30 groups of 10,000 partitions every 3 s":  {lab.Commits{Groups: 30, Partitions: 10000, Every: 3 * time.Second}, 2 * time.Minute, false},
		"300,000 offsets of 300 new groups at once": {lab.Commits{Groups: 300, Partitions: 1000, Each: 5, Rounds: 1}, 2 * time.Minute, true},
		"4,096 connections that commit each second": {lab.Commits{Groups: 4096, Partitions: 1, Every: time.Second}, 2 * time.Minute, false},
		"a million offsets at once":                 {lab.Commits{Groups: 1000, Partitions: 1000, Each: 10, Rounds: 1}, 3 * time.Minute, false},
		"a million new groups":                      {lab.Commits{Groups: 1_000_000, Partitions: 1, Each: 4000, Rounds: 1}, 3 * time.Minute, false},
	} {
		t.Run(what, func(t *testing.T) {
			s, room := cramped(t, k, "--cluster", fmt.Sprintf("load-%d-%d", load.Groups, load.Partitions))
			pageOpen(t, s)
			check(t, lab.Eventually(time.Minute, func() error { return dialRaw(t, s.Addr()).simpleCommit("first", name, 1) })) // a new Kafka makes its topic of offsets
			ctx, cancel := context.WithTimeout(t.Context(), load.lasts)
			defer cancel()
			load.Addr, load.Topic, load.Prefix = s.Addr(), name, strings.ReplaceAll(t.Name(), "/", "-")
			o := load.Run(ctx, 0)
			survived(t, s, room, o)
			t.Logf("%d failed: %v", o.Failures(), o.Failed)
			if load.whole && o.Failures() > 0 || o.Commits == 0 {
				t.Error("commits have failed")
			}
			for text := range o.Failed {
				if strings.HasPrefix(text, "connection: ") { // there are more than --max-connections, and clients connect again
					continue
				}
				if !slices.ContainsFunc([]error{kerr.CoordinatorNotAvailable, kerr.CoordinatorLoadInProgress}, func(err error) bool { return text == err.Error() }) {
					t.Errorf("clients do not retry after %q", text)
				}
			}
			if load.Groups > 10000 { // asking for each takes minutes
				load.Groups = 10000
			}
			check(t, lab.Eventually(time.Minute, func() error { return load.Verify(o) }))
			if status, err := s.Terminate(time.Minute); err != nil || status != 0 {
				t.Error(errors.Join(err, errors.New("it did not end well")))
			}
		})
	}
}
