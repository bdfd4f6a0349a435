package lag

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// fakeSource is a source whose upstream has one topic, "orders", of three partitions.
type fakeSource struct {
	Source
	refreshErr error
}

func (f fakeSource) Partitions(context.Context, []string) (map[string]int32, error) {
	return map[string]int32{"orders": 3}, f.refreshErr
}

// newTestScanner returns a Scanner without an upstream. The test calls its steps directly.
func newTestScanner(config Config, log io.Writer) *Scanner {
	logger := slog.New(slog.NewTextHandler(log, nil))
	scanner := NewScanner(config, fakeSource{}, nil, new(Results), logger, new(tracing.Metrics))
	scanner.activeSince = time.Time{}
	return scanner
}

// An upstream that does not respond is no evidence that a topic is missing.
func TestTopicIsMissingOnlyIfUpstreamSaysSo(t *testing.T) {
	for _, test := range []struct {
		err  error
		want []string
	}{{nil, []string{"gone"}}, {errors.New("no answer"), nil}} {
		l := newTestScanner(Config{}, io.Discard)
		l.source, l.upstream = fakeSource{refreshErr: test.err}, partialUpstream{silent: TopicPartition{"orders", 1}}
		l.logs = map[string][]partitionLog{}
		l.topics = map[string]struct{}{"orders": {}, "gone": {}}
		err := l.pollLogOffsets(t.Context())
		if got := slices.Sorted(maps.Keys(l.failures.missingTopics())); err == nil || len(l.failures.byTopic) != 2 || !slices.Equal(got, test.want) {
			t.Errorf("after %v: %v of %v are missing", test.err, got, l.failures.byTopic)
		}
	}
}

// The time in which the group could not be fetched does not count toward a stall.
func TestFactsSurviveFailedFetches(t *testing.T) {
	for failures, want := range map[int]string{1: "moving", 8: "moving", 11: ""} {
		w := newScanHarness(1, Config{})
		overview := consumers(1, 0)
		overview.Offsets[0].Committed = 0
		for range 5 {
			overview.Offsets[0].Offset = w.ends[0]
			w.ends[0] += 200
			w.poll(overview)
		}

		for range failures {
			w.seconds += 10
			scan := w.newScan(after(w.seconds))
			scan.keep(overview.ID)
			scan.publish(time.Now())
		}

		w.poll(overview)
		if w.status() != want {
			t.Errorf("after %d failures, the status is %q, want %q", failures, w.status(), want)
		}
	}
}
