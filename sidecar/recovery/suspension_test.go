package recovery

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestSuspensionIsReportedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stopPulse := context.WithCancel(t.Context())
		wasSuspended := new(Local).WatchSuspensions(ctx)
		time.Sleep(time.Minute)
		if wasSuspended() {
			t.Error("a running process counts as suspended")
		}

		stopPulse()
		time.Sleep(time.Second)
		if !wasSuspended() {
			t.Error("a second without a pulse is not noticed")
		}
		if wasSuspended() {
			t.Error("the suspension is reported twice")
		}
	})
}
