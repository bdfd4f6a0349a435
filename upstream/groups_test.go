package upstream_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Concurrent imports would each download the metadata of all the topics that they name.
func TestOffsetFetchRequestsNoMetadata(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1)
		var lookups atomic.Int32
		w.kafka.ControlKey(int16(kmsg.Metadata), func(req kmsg.Request) (kmsg.Response, error, bool) {
			w.kafka.KeepControl()
			lookups.Add(int32(len(req.(*kmsg.MetadataRequest).Topics)))
			return nil, nil, false
		})
		req := kmsg.NewPtrOffsetFetchRequest()
		req.Group, req.Topics = "g", []kmsg.OffsetFetchRequestTopic{{Topic: "orders", Partitions: []int32{0}}}
		var named []kmsg.OffsetFetchRequestTopic
		w.kafka.ControlKey(req.Key(), func(req kmsg.Request) (kmsg.Response, error, bool) {
			named = req.(*kmsg.OffsetFetchRequest).Topics
			return nil, nil, false
		})
		if _, err := w.client.Request(w.t.Context(), req); err != nil {
			w.t.Fatal(err)
		}
		if lookups.Load() != 0 || len(named) != 1 || named[0].Topic != "orders" || len(named[0].Partitions) != 1 {
			w.t.Errorf("%d topics were looked up, and the request named %v", lookups.Load(), named)
		}
	})
}

// The last sidecar to stop can run out of time with thousands of groups left. Looking up all their coordinators would
// exhaust its memory.
func TestRequestWithCanceledContextSendsNothing(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1)
		var searches atomic.Int32
		w.kafka.ControlKey(int16(kmsg.FindCoordinator), func(kmsg.Request) (kmsg.Response, error, bool) {
			w.kafka.KeepControl()
			searches.Add(1)
			return nil, nil, false
		})
		leave := func(ctx context.Context, id int) error {
			req := kmsg.NewPtrLeaveGroupRequest()
			req.Group = fmt.Sprint("group-", id)
			_, err := w.client.Request(ctx, req)
			return err
		}
		ctx, cancel := context.WithCancel(w.t.Context())
		if err := leave(ctx, 0); err != nil {
			w.t.Fatal(err)
		}
		cancel()
		for id := range 100 {
			if err := leave(ctx, 1+id); !errors.Is(err, context.Canceled) {
				w.t.Fatal(err)
			}
		}
		time.Sleep(time.Second)
		if n := searches.Load(); n != 1 {
			w.t.Errorf("%d coordinator lookups were sent", n)
		}
	})
}

func TestGroupRequestsFollowBrokerToNewAddress(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(2)
		w.run()
		fetchAll := func() error {
			for id := range 20 {
				if _, err := w.client.Request(w.t.Context(), &kmsg.OffsetFetchRequest{Group: fmt.Sprint("g", id)}); err != nil {
					return err
				}
			}
			return nil
		}
		time.Sleep(time.Second)
		if err := errors.Join(fetchAll(), w.kafka.RemoveNode(1)); err != nil {
			w.t.Fatal(err)
		}
		if _, _, err := w.kafka.AddNode(1, 9099); err != nil {
			w.t.Fatal(err)
		}
		time.Sleep(2 * time.Minute) // kfake keeps the old connections open, until kgo closes them as idle
		_ = fetchAll()              // a failure prompts a refresh
		time.Sleep(5 * time.Second)
		if err := fetchAll(); err != nil {
			w.t.Error(err)
		}
	})
}
