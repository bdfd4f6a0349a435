//go:build full

package main

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestAdviceHelpsAMemberThatHasCommittedNothing(t *testing.T) {
	runTroubledApp(t, func(a *troubledApp) {
		a.stopConsumers()
		a.produceBad(hangingRecord)
		a.pod.Output("groups", "seek", "--topic", "orders:1", "--to", fmt.Sprint(a.badOffset), "--execute", "--", troubledGroup)

		// The consumer must reach the bad record before any other.
		a.startConsumer(kgo.OnPartitionsAssigned(func(_ context.Context, client *kgo.Client, _ map[string][]int32) {
			client.PauseFetchPartitions(map[string][]int32{troubledTopic: {0}})
		}))
		a.awaitStatus("uncommitted")

		// The pause that follows "if not" waits for the restart.
		var restart sync.WaitGroup
		restartSoon := func() {
			restart.Go(func() {
				time.Sleep(20 * time.Second)
				a.restartConsumer()
			})
		}
		a.follow(byHand{"if not": restartSoon, "restart it meanwhile": restart.Wait})
		a.expectRecovery()
	})
}

func TestAdviceGetsUnreadRecordsRead(t *testing.T) {
	runTroubledApp(t, func(a *troubledApp) {
		a.stopConsumers()
		a.awaitStatus("unread")
		a.follow(byHand{"start the group's consumers": func() { a.startConsumer() }})
		a.expectRecovery()
	})
}

func TestAdviceLetsASlowGroupCatchUp(t *testing.T) {
	runTroubledApp(t, func(a *troubledApp) {
		a.recordTime.Store(int64(600 * time.Millisecond))
		a.awaitStatus("behind")
		a.follow(byHand{"add consumers": func() { a.startConsumer() }})
		a.expectRecovery()
	})
}

func TestAdviceEndsRefusals(t *testing.T) {
	runTroubledApp(t, func(a *troubledApp) {
		a.startConsumer(kgo.Balancers(kgo.RangeBalancer()))
		a.awaitStatus("refused")
		a.follow(byHand{"partition.assignment.strategy": a.restartConsumer})
		a.expectRecovery()
	})
}

func TestAdviceGetsOffsetsMirroredAgain(t *testing.T) {
	runTroubledApp(t, func(a *troubledApp) {
		var isGranted atomic.Bool
		a.cluster.Kafka.ControlKey(kmsg.OffsetCommit.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
			a.cluster.Kafka.KeepControl()
			return api.ErrorResponse(req, kerr.GroupAuthorizationFailed.Code), nil, !isGranted.Load()
		})
		a.awaitStatus("unmirrored")
		a.follow(byHand{"grant the sidecars' user": func() { isGranted.Store(true) }})
		a.expectRecovery()
	}, "--require-import=false")
}
