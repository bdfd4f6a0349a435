package router_test

import (
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
)

// kafkajs sends no heartbeats while it processes a message, and an idle group's last commit says nothing about its members.
func TestMemberHasAWholeSessionAfterARestartOfAllSidecars(t *testing.T) {
	withFleetOf(t, classicKinds[:1], coordinatortest.Mirroring, func(f *fleet) {
		f.sessionTimeout = 30 * time.Second
		member := f.start("a", false)
		f.expectProgress()

		member.disconnected <- struct{}{}
		time.Sleep(10 * time.Second)
		f.Crash(2*time.Second, func() {})
		time.Sleep(25 * time.Second)
		if len(f.Report().Members) != 1 {
			f.T.Error("the member was removed before its session had passed")
		}
		<-member.disconnected
	})
}
