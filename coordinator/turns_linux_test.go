package coordinator

import (
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sys/unix"
)

// filled is a log that holds one offset for each of many groups.
type filled struct {
	instantLog
	groups int
}

func (f *filled) Latest(yield func(replicate.Record) error) error {
	s, now := group.NewState(group.DefaultConfig()), time.Now()
	s.Activate(now, 1)
	for i := range f.groups {
		req := commit("orders", int64(i)).(*kmsg.OffsetCommitRequest)
		req.Group = fmt.Sprintf("group-%07d", i)
		for _, r := range s.Step(now, group.Input{Call: 1, Request: req, Topics: &onlyOrders{}}).Records {
			if err := yield(replicate.Record(r)); err != nil {
				return err
			}
		}
	}
	return nil
}

// BenchmarkLooks requests all groups and reports the longest time for which that blocked the loop. It measures the
// thread's CPU time, which load on the machine does not inflate.
func BenchmarkLooks(b *testing.B) {
	names := func(n int) (all []string) {
		for i := range n {
			all = append(all, fmt.Sprintf("group-%07d", i))
		}
		return all
	}
	list, describe, fetch := kmsg.NewPtrListGroupsRequest(), kmsg.NewPtrDescribeGroupsRequest(), kmsg.NewPtrOffsetFetchRequest()
	list.Version, describe.Version, fetch.Version = 4, 5, 8
	configs := kmsg.NewPtrDescribeConfigsRequest()
	configs.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: 32, ConfigNames: []string{api.ReportConfig}}}
	for _, n := range []int{100_000, 1_000_000} {
		c, stop := fill(b, n)
		thread := 0
		c.readState(func(*group.State) { thread = unix.Gettid() })
		describe.Groups, fetch.Groups = names(n), nil
		for _, id := range describe.Groups {
			fetch.Groups = append(fetch.Groups, kmsg.OffsetFetchRequestGroup{Group: id})
		}
		for _, req := range []kmsg.Request{nil, configs, list, describe, fetch} {
			name := "nothing"
			if req != nil {
				name = kmsg.NameForKey(req.Key())
			}
			b.Run(fmt.Sprintf("%s/%d", name, n), func(b *testing.B) {
				longest := time.Duration(0)
				for b.Loop() {
					answered := make(chan struct{})
					if req == nil {
						time.AfterFunc(time.Second, func() { close(answered) })
					} else {
						client := group.Client{Session: group.Session{9}, Ordinal: 9}
						go c.Submit(&Request{Body: req, Client: client, Term: 1, Done: func(_ kmsg.Response, err error) {
							if err != nil {
								b.Error(err)
							}
							close(answered)
						}})
					}
					for waits := true; waits; {
						began := threadTime(thread)
						c.readState(func(*group.State) { longest = max(longest, threadTime(thread)-began) })
						select {
						case <-answered:
							waits = false
						case <-time.After(100 * time.Microsecond):
						}
					}
				}
				b.ReportMetric(float64(longest.Microseconds())/1000, "ms-longest")
			})
		}
		stop()
	}
}

// fill runs a coordinator with that many groups.
func fill(b *testing.B, groups int) (c *Coordinator, stop func()) {
	log := &filled{instantLog{events: make(chan replicate.Event, 16), entries: make(chan replicate.Entry)}, groups}
	c = New(Config{Group: group.DefaultConfig(), CommitTimeout: 5 * time.Second}, log, &onlyOrders{}, slog.New(slog.DiscardHandler), new(tracing.Metrics))
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { log.replicate(ctx, true) })
	running.Go(func() {
		runtime.LockOSThread()
		if err := c.Run(ctx); err != nil {
			b.Error(err)
		}
	})
	for status := c.Status(); !status.Active; status = c.Status() {
		<-status.Changed
	}
	return c, func() { cancel(); running.Wait() }
}

// threadTime is the processor time that a thread has used.
func threadTime(thread int) time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(int32(^thread<<3|6), &t) // pthread_getcpuclockid
	return time.Duration(t.Nano())
}
