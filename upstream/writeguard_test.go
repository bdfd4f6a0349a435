package upstream_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/upstream"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestUnfencedWritesAreNotSentAfterTheWriteDeadline(t *testing.T) {
	for _, req := range []kmsg.Request{
		&kmsg.OffsetCommitRequest{Group: "g", Generation: -1},
		&kmsg.OffsetDeleteRequest{Group: "g"},
		&kmsg.DeleteGroupsRequest{Groups: []string{"g"}},
	} {
		runFixture(t, nil, []string{seed}, func(w *fixture) {
			w.startCluster(1)
			var renewals, arrived atomic.Int32
			client, err := upstream.New(upstream.Config{
				Seeds: []string{seed}, Dialer: w.network.DialContext,
				WriteDeadline: func(context.Context) (time.Time, error) {
					if renewals.Add(1) > 1 {
						return time.Time{}, errors.New("replaced")
					}
					return time.Now().Add(time.Second), nil
				},
			})
			if err != nil {
				w.t.Fatal(err)
			}
			defer client.Close()
			w.kafka.ControlKey(req.Key(), func(kmsg.Request) (kmsg.Response, error, bool) {
				arrived.Add(1)
				return nil, nil, false
			})
			name := kmsg.NameForKey(req.Key())
			for range 2 {
				if _, err := client.Request(w.t.Context(), req); err != nil {
					w.t.Fatalf("%s before the deadline: %v", name, err)
				}
			}
			time.Sleep(time.Second)
			if _, err := client.Request(w.t.Context(), req); err == nil || arrived.Load() != 2 {
				w.t.Errorf("%s after the deadline: error %v, and %d requests arrived in all", name, err, arrived.Load())
			}
			for _, allowed := range []kmsg.Request{
				&kmsg.OffsetFetchRequest{Group: "g"},
				&kmsg.OffsetCommitRequest{Group: "g", Generation: 1, MemberID: "placeholder"},
			} {
				if _, err := client.Request(w.t.Context(), allowed); err != nil {
					w.t.Errorf("%+v after the deadline: %v", allowed, err)
				}
			}
		})
	}
}
