package coordinator

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/health"
	"github.com/offset-sidecar/offset-sidecar/internal/listoffsets"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// steadyUpstream is an upstream whose partitions have received one record per second since an hour before the test.
type steadyUpstream struct {
	since time.Time
	down  atomic.Bool
	codes atomic.Int32 // an error for each partition
	asked atomic.Int32
}

func (s *steadyUpstream) end(at time.Time) int64 { return max(0, int64(at.Sub(s.since)/time.Second)) }

func (s *steadyUpstream) Request(_ context.Context, req kmsg.Request) (kmsg.Response, error) {
	s.asked.Add(1)
	if s.down.Load() {
		return nil, errors.New("connection refused")
	}
	resp := kmsg.NewPtrListOffsetsResponse()
	for _, t := range req.(*kmsg.ListOffsetsRequest).Topics {
		rt := kmsg.NewListOffsetsResponseTopic()
		rt.Topic = t.Topic
		for _, p := range t.Partitions {
			rp := kmsg.NewListOffsetsResponseTopicPartition()
			rp.Partition, rp.ErrorCode = p.Partition, int16(s.codes.Load())
			switch {
			case rp.ErrorCode != 0:
			case p.Timestamp == listoffsets.Earliest:
				rp.Offset = 0
			case p.Timestamp == listoffsets.Latest:
				rp.Offset = s.end(time.Now())
			default:
				rp.Offset = s.end(time.UnixMilli(p.Timestamp))
				rp.Timestamp = s.since.Add(time.Duration(rp.Offset+1) * time.Second).UnixMilli()
			}
			rt.Partitions = append(rt.Partitions, rp)
		}
		resp.Topics = append(resp.Topics, rt)
	}
	return resp, nil
}

func (s *steadyUpstream) Relay(context.Context, string, string, kmsg.Request, time.Time) (kmsg.Response, error) {
	return nil, errDown
}

// lagHarness is a coordinator, active in term 1, whose groups are scanned every 10s.
type lagHarness struct {
	*Coordinator
	t       *testing.T
	hand    *manualLog
	there   *steadyUpstream
	session *session
	log     bytes.Buffer
}

func withLag(t *testing.T, config lag.Config, test func(m *lagHarness)) {
	t.Helper()
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		t := h.T
		m := &lagHarness{Coordinator: c, t: t, hand: h, there: &steadyUpstream{since: time.Now().Add(-time.Hour)}, session: newSession(c, 1)}
		c.metrics, c.logger = new(tracing.Metrics), slog.New(slog.NewTextHandler(&m.log, nil))
		config.Every = 10 * time.Second
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan struct{})
		go func() {
			NewLag(c, config, m.there).Run(ctx)
			close(ended)
		}()
		test(m)
		stop()
		<-ended
		if c.lagResults.Latest().Groups != nil {
			t.Error("group metrics are still exported after the poller stopped")
		}
	})
}

func (m *lagHarness) commits(offset int64) {
	m.t.Helper()
	answer := m.session.Submit(commit("orders", offset))
	m.hand.Applied(m.hand.MustTake())
	answer.Expect(m.t, "NONE")
}

// first waits for the given time and returns the metrics of the group's first partition.
func (m *lagHarness) first(wait time.Duration) health.GroupPartition {
	m.t.Helper()
	synctest.Sleep(wait)
	groups := m.lagResults.Latest().Groups
	if groups == nil || len(groups.Groups) != 1 || len(groups.Groups[0].Topics) != 1 || len(groups.Groups[0].Topics[0].Partitions) != 3 {
		m.t.Fatalf("%+v", groups)
	}
	return groups.Groups[0].Topics[0].Partitions[0]
}

// Records written before the activation have an age too, backfilled from the upstream.
func TestLagInRecordsAndSeconds(t *testing.T) {
	withLag(t, lag.Config{MaxPartitions: 100}, func(m *lagHarness) {
		m.commits(3600 - 300)
		if p := m.first(2 * time.Second); p.Offset != 3300 || p.Lag < 300 || p.Lag > 302 || math.Abs(p.Seconds-float64(p.Lag)) > 2 {
			t.Errorf("at first: %+v", p)
		}
		m.commits(3650)
		if p := m.first(time.Minute); p.Offset != 3650 || p.Lag > 12 || math.Abs(p.Seconds-float64(p.Lag)) > 2 {
			t.Errorf("a minute later: %+v", p)
		}
		if p := m.lagResults.Latest().Groups.Groups[0].Topics[0].Partitions[1]; p.Offset != -1 || p.Lag != -1 {
			t.Errorf("a partition without a commit: %+v", p)
		}
	})
}

func TestLagUsesLastKnownLogOffsets(t *testing.T) {
	withLag(t, lag.Config{MaxPartitions: 100}, func(m *lagHarness) {
		m.there.down.Store(true)
		m.commits(3500)
		if p := m.first(2 * time.Second); p.Offset != 3500 || p.Lag != -1 {
			t.Errorf("nothing is known yet, but %+v", p)
		}
		m.there.down.Store(false)
		before := m.first(10 * time.Second)
		m.there.down.Store(true)
		m.commits(3510)
		if p := m.first(time.Minute); p.Lag != before.Lag-10 || m.metrics.Value(tracing.LogOffsetsAge) < 50 {
			t.Errorf("%+v after %+v, %d s old", p, before, m.metrics.Value(tracing.LogOffsetsAge))
		}
		m.there.down.Store(false)
		m.there.codes.Store(int32(kerr.TopicAuthorizationFailed.Code))
		m.first(time.Minute)
		m.there.codes.Store(0)
		m.first(10 * time.Second)
		if text := m.log.String(); strings.Count(text, "cannot fetch upstream log offsets") != 2 || strings.Count(text, "available again") != 2 {
			t.Errorf("want one log line for each failure and each recovery:\n%s", text)
		}
	})
}

func TestTooManyPartitionsExportsOnlySums(t *testing.T) {
	withLag(t, lag.Config{MaxPartitions: 5}, func(m *lagHarness) {
		m.commits(3500)
		synctest.Sleep(time.Minute)
		topic := m.lagResults.Latest().Groups.Groups[0].Topics[0]
		if topic.Partitions != nil || !topic.LagKnown || topic.Offset != 3500 || m.lagResults.Latest().Groups.Logs[0].Partitions != nil {
			t.Errorf("%+v", topic)
		}
		if hidden, log := m.metrics.Value(tracing.GroupPartitionsHidden), m.log.String(); hidden != 6 || strings.Count(log, "--metrics-max-partitions") != 1 {
			t.Errorf("%d, %s", hidden, log)
		}
	})
}

func TestOnlyActiveSidecarExportsGroups(t *testing.T) {
	withLag(t, lag.Config{MaxPartitions: 100}, func(m *lagHarness) {
		m.commits(3500)
		m.first(2 * time.Second)
		m.hand.Deliver(replicate.Event{Kind: replicate.Inactive, Term: 1})
		asked := m.there.asked.Load()
		time.Sleep(time.Minute)
		if m.lagResults.Latest().Groups != nil || m.metrics.Value(tracing.GroupCount) != 0 || m.there.asked.Load() != asked {
			t.Error("an inactive sidecar still exports or polls groups")
		}
		m.hand.Deliver(replicate.Event{Kind: replicate.Active, Term: 2})
		m.first(2 * time.Second)
	})
}

func TestDeletedTopicIsReportedUntilRecreated(t *testing.T) {
	withLag(t, lag.Config{MaxPartitions: 100}, func(m *lagHarness) {
		m.commits(3500)
		topics, s := m.topics.(*onlyOrders), newSession(m.Coordinator, 9)
		for _, gone := range []bool{false, true, false} {
			topics.Deleted.Store(gone)
			time.Sleep(time.Minute)
			r := &report.Report{}
			if s.Report(m.t, "g", r); slices.Contains(r.MissingTopics, "orders") != gone {
				m.t.Errorf("deleted: %v, but missing are %q", gone, r.MissingTopics)
			}
		}
	})
}

func TestPollerSleepsUntilThereIsAGroup(t *testing.T) {
	withLag(t, lag.Config{MaxPartitions: 100}, func(m *lagHarness) {
		time.Sleep(time.Minute)
		last := m.lagResults.Latest().Groups
		if time.Sleep(time.Hour); m.lagResults.Latest().Groups != last {
			m.t.Error("the poller has scanned again")
		}
		m.commits(3500)
		m.first(2 * time.Second)
	})
}
