package lag

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/internal/listoffsets"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// partialUpstream is an upstream that reports nothing for one partition, as if its broker were down.
type partialUpstream struct {
	api.Requester
	silent TopicPartition
}

func (p partialUpstream) Request(_ context.Context, req kmsg.Request) (kmsg.Response, error) {
	resp := kmsg.NewPtrListOffsetsResponse()
	for _, t := range req.(*kmsg.ListOffsetsRequest).Topics {
		rt := kmsg.NewListOffsetsResponseTopic()
		rt.Topic = t.Topic
		for _, scanStart := range t.Partitions {
			if (TopicPartition{t.Topic, scanStart.Partition}) != p.silent {
				rp := kmsg.NewListOffsetsResponseTopicPartition()
				rp.Partition, rp.Offset = scanStart.Partition, 7
				rt.Partitions = append(rt.Partitions, rp)
			}
		}
		resp.Topics = append(resp.Topics, rt)
	}
	return resp, errors.New("connection refused")
}

func TestUnreportedPartitionDoesNotAffectOthers(t *testing.T) {
	var log bytes.Buffer
	unknown := partitionLog{start: -1, end: -1}
	l := &Scanner{
		logger:   slog.New(slog.NewTextHandler(&log, nil)),
		upstream: partialUpstream{silent: TopicPartition{"b", 1}},
		logs:     map[string][]partitionLog{"a": {unknown, unknown}, "b": {unknown, unknown}},
	}
	ask := func(topics ...string) {
		setEnd := func(p *partitionLog, listed listedOffset) { p.end = listed.Offset }
		l.logFailures(l.listOffsets(t.Context(), topics, listoffsets.Latest, setEnd))
	}
	for range 2 {
		ask("a", "b")
	}
	if l.logs["a"][0].end != 7 || l.logs["a"][1].end != 7 || l.logs["b"][0].end != 7 || l.logs["b"][1].end != -1 {
		t.Errorf("%+v", l.logs)
	}
	l.upstream = partialUpstream{silent: TopicPartition{"a", 0}}
	ask("a", "b")
	ask("b")
	text := log.String()
	if strings.Count(text, "cannot fetch upstream log offsets") != 2 || !strings.Contains(text, `topics=b err="partition 1: connection refused"`) || !strings.Contains(text, "topics=a err=") {
		t.Error(text)
	}
	if strings.Count(text, "available again") != 1 {
		t.Errorf("recovery was not logged exactly once:\n%s", text)
	}
	if err := l.listOffsets(t.Context(), []string{"b"}, time.Now().UnixMilli(), func(*partitionLog, listedOffset) {}); err != nil {
		t.Errorf("a partial response must not be an error: %v", err)
	}
}

func TestLogOffsetsAgeIsThatOfTheOldestEndOffset(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestScanner(Config{}, io.Discard)
		l.logs, l.topics = map[string][]partitionLog{}, map[string]struct{}{"orders": {}}
		poll := func(when string, silent int32, want int64) {
			t.Helper()
			time.Sleep(10 * time.Second)
			l.upstream = partialUpstream{silent: TopicPartition{"orders", silent}}
			l.logFailures(l.pollLogOffsets(t.Context()))
			scan := l.newScan(time.Now())
			scan.next.topics = l.topics
			scan.publish(time.Now())
			if got := l.metrics.Value(tracing.LogOffsetsAge); got != want {
				t.Errorf("%s: %ds old, not %ds", when, got, want)
			}
		}
		poll("one end offset was never known", 1, 0)
		poll("all brokers respond", -1, 0)
		poll("one broker is down", 1, 10)
		poll("it is still down", 1, 20)
		poll("it is back", -1, 0)
		l.topics["deleted"], l.logs["deleted"] = struct{}{}, slices.Clone(l.logs["orders"])
		poll("a topic was deleted", -1, 0)
		poll("the broker is down again", 1, 10)
		delete(l.topics, "orders")
		poll("its topic is no longer consumed", 1, 0)
	})
}

func TestRecoveryIsNotLoggedDuringAnOutage(t *testing.T) {
	var log bytes.Buffer
	var outage bool
	l := newTestScanner(Config{Unreachable: func() bool { return outage }}, &log)
	l.logFailures(io.EOF)
	for _, outage = range []bool{true, false} {
		l.logFailures(l.pollLogOffsets(t.Context())) // no topic is in use
		if strings.Contains(log.String(), "available again") == outage {
			t.Errorf("outage %v:\n%s", outage, &log)
		}
	}
}

func TestFailureIsLoggedOnlyIfItOutlastsAnOutage(t *testing.T) {
	var log bytes.Buffer
	var outage bool
	l := newTestScanner(Config{Unreachable: func() bool { return outage }}, &log)
	l.upstream = partialUpstream{silent: TopicPartition{"orders", 1}}
	l.logs, l.topics = map[string][]partitionLog{}, map[string]struct{}{"orders": {}}
	for _, poll := range []struct {
		outageAtStart, outageAtEnd bool
		warnings                   int
	}{{false, true, 0}, {true, true, 0}, {true, false, 0}, {false, false, 1}} {
		outage = poll.outageAtStart
		err := l.pollLogOffsets(t.Context())
		outage = poll.outageAtEnd
		l.logFailures(err)
		if strings.Count(log.String(), "cannot fetch upstream log offsets") != poll.warnings {
			t.Errorf("%+v: %s", poll, &log)
		}
	}
}
