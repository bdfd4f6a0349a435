package router_test

import (
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Kafka before 3.7 does not know the requests; 3.7 to 3.9 refuse them.
func TestKIP848ApplicationRestartsAfterDirectConsumerOnOldKafka(t *testing.T) {
	refuses := func(kmsg.Request) (int16, bool) { return kerr.UnsupportedVersion.Code, true }
	for _, replies := range []func(kmsg.Request) (int16, bool){nil, refuses} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			w.Upstream.WithLock(func() { w.Upstream.DescribeError = replies })
			f := &fleet{sidecar: w, kind: clientKind{name: "range", kip848Every: 2}}
			app := f.start("app", false)
			f.expectProgress()
			direct := f.start("direct", true)
			f.expectProgress()
			app.stop()
			f.awaitOwner("upstream", time.Minute)
			app = f.start("again", false) // it fails the test on an error that it cannot retry
			f.expectProgress()
			direct.stop()
			f.awaitOwner("here", 10*time.Second)
			f.expectProgress()
			app.stop()
		})
	}
}

func TestSeekDelaysHandoverWithoutRefusingDirectConsumers(t *testing.T) {
	withFleetOf(t, classicKinds[:1], coordinatortest.Mirroring, func(f *fleet) {
		member := f.start("a", false)
		f.expectProgress()
		member.disconnected <- struct{}{} // so that the seek stays unfinished
		expectCommand(f.sidecar, group.SeekAction, "NONE", "")
		time.Sleep(time.Second)
		f.start("direct", true) // it fails the test on INCONSISTENT_GROUP_PROTOCOL
		time.Sleep(5 * time.Second)
		if r := f.Report(); r.Home != "here" || r.Parked == "" {
			f.T.Errorf("during the seek, the group is %s and %q waits", r.Home, r.Parked)
		}
		f.mu.Lock()
		f.rewound = true
		f.mu.Unlock()
		<-member.disconnected
		f.awaitOwner("upstream", 90*time.Second)
	})
}
