//go:build !race || full

package coordinator

import (
	"fmt"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// While commits wait for the log, mirroring is throttled, but every group gets its turn and no claim is lost.
// Afterwards the upstream catches up quickly.
func TestMirrorYieldsWhileCommitsWait(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		const groups, partitions, rounds = 10, 4000, 16
		w.UseWideTopics(partitions)
		limitBacklog(w.Coordinator) // for all groups at once
		s, written, joins := make([]*session, groups), int64(0), 0
		for i := range s {
			s[i] = newSession(w.Coordinator, byte(i))
		}
		for round := int64(1); round <= rounds; round++ {
			var all []*answer
			for i := range s {
				all = append(all, s[i].Submit(commitWide(fmt.Sprint("wide-", i), partitions, round)))
			}
			time.Sleep(3 * time.Second)
			for _, a := range all {
				a.Expect(t, "NONE")
			}
			if round == rounds/4 {
				written = w.metrics.Value(tracing.MirroredOffsets)
				w.Upstream.WithLock(func() { joins = w.Upstream.Requests["JoinGroup"] })
			}
		}
		took := 3 * time.Second * (rounds - rounds/4)
		written = w.metrics.Value(tracing.MirroredOffsets) - written
		if limit := int64(5000 * (took + 2*time.Second).Seconds()); written > limit || written < limit/2 {
			t.Errorf("%d offsets were written in %v", written, took)
		}
		w.Upstream.WithLock(func() {
			if again := w.Upstream.Requests["JoinGroup"] - joins; again > 0 {
				t.Errorf("%d claims were made again", again)
			}
		})
		time.Sleep(20 * time.Second)
		for i := range s {
			req := kmsg.NewPtrOffsetFetchRequest()
			req.Group = fmt.Sprint("wide-", i)
			theirs := w.Upstream.MustRequest(t, req).(*kmsg.OffsetFetchResponse)
			if all := theirs.Topics[0].Partitions; len(all) != partitions || all[partitions-1].Offset != rounds {
				t.Errorf("%s has %d offsets, the last is %d", req.Group, len(all), all[len(all)-1].Offset)
			}
		}
	})
}
