package mirror_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The old marker would outrank that of a clean stop, so it must go, even without the Delete ACL.
func TestMarkerMovesToTheSidecarsOwnTopic(t *testing.T) {
	for mayDelete, want := range map[bool]string{true: "[__offset_sidecar.shop=0]", false: "[__consumer_offsets=-1 __offset_sidecar.shop=0]"} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			own := w.Mirror.OwnGroup()
			w.Upstream.MustRequest(t, &kmsg.OffsetCommitRequest{Group: own, Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{{
				Topic: group.OffsetsTopic,
				Partitions: []kmsg.OffsetCommitRequestTopicPartition{
					{Offset: 7, LeaderEpoch: int32(time.Now().Unix() / 60), Metadata: new(w.Mirror.Config.ClusterID())},
				},
			}}})
			w.Upstream.Reject(own, kerr.GroupAuthorizationFailed.Code, func(req kmsg.Request) bool {
				return !mayDelete && req.Key() == kmsg.OffsetDelete.Int16()
			})
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
			time.Sleep(time.Minute)
			w.stopWithin(25 * time.Second)

			offsets, err := w.Upstream.Offsets(t.Context(), own)
			var rows []string
			for _, o := range offsets {
				rows = append(rows, fmt.Sprint(o.Topic, "=", o.Offset))
			}
			w.ExpectEqual(fmt.Sprint(rows), want)
			if marker, markerErr := w.Mirror.Marker(t.Context()); err != nil || markerErr != nil || !marker.Stopped {
				t.Errorf("got the marker %+v (%v, %v), want that of a clean stop", marker, err, markerErr)
			}
		})
	}
}
