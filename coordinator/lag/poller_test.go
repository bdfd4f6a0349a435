package lag

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"maps"
	"slices"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// fakeLoop is a coordinator whose upstream has one topic, "orders", of three partitions.
type fakeLoop struct {
	Loop
	refreshErr error
}

func (fakeLoop) IsUnprotected(string) bool                       { return false }
func (fakeLoop) Topics() group.Topics                            { return ordersTopic{} }
func (f fakeLoop) RefreshTopics(context.Context, []string) error { return f.refreshErr }

type ordersTopic struct{ group.Topics }

func (ordersTopic) Topic(name string) ([16]byte, int32, bool) {
	return [16]byte{1}, 3, name == "orders"
}

// newTestPoller returns a Poller without an upstream. The test calls its steps directly.
func newTestPoller(config Config, log io.Writer) *Poller {
	return NewPoller(config, fakeLoop{}, nil, new(Results), slog.New(slog.NewTextHandler(log, nil)), new(tracing.Metrics))
}

// An upstream that does not respond is no evidence that a topic is missing.
func TestTopicIsMissingOnlyIfUpstreamSaysSo(t *testing.T) {
	for _, test := range []struct {
		err  error
		want []string
	}{{nil, []string{"gone"}}, {errors.New("no answer"), nil}} {
		l := newTestPoller(Config{}, io.Discard)
		l.loop, l.upstream = fakeLoop{refreshErr: test.err}, partialUpstream{silent: TopicPartition{"orders", 1}}
		l.logs = map[string][]partitionLog{}
		l.topics = map[string]struct{}{"orders": {}, "gone": {}}
		err := l.pollLogOffsets(t.Context())
		if got := slices.Sorted(maps.Keys(*l.failures.missingTopics())); err == nil || len(l.failures.byTopic) != 2 || !slices.Equal(got, test.want) {
			t.Errorf("after %v: %v of %v are missing", test.err, got, l.failures.byTopic)
		}
	}
}
