package coordinator

import (
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

func TestMissingTopicsAreReportedWithHint(t *testing.T) {
	all := &missingTopics{"gone": true, "old": true, "of-another-group": true}
	end := int64(9)
	at := func(topic string, offset int64, end *int64) group.OffsetDescription {
		return group.OffsetDescription{Topic: topic, Offset: offset, End: end}
	}
	for name, test := range map[string]struct {
		members bool
		all     *missingTopics
		offsets []group.OffsetDescription
		want    string
	}{
		"nobody is there": {false, all, []group.OffsetDescription{at("gone", 5, nil), at("gone", 6, nil)}, `
The group has had no members for 5 minutes; its offsets in 2 partitions are kept. Your Kafka has no topic gone, or hides it from the sidecars.
if gone is still needed, make the topic again; if it is there, grant the sidecars' user Describe and Read on it; or if nobody needs the group any more, delete it: 'offset-sidecar groups delete orders --execute'`},
		"members read another topic": {true, all, []group.OffsetDescription{at("gone", 5, nil), at("t", 6, &end)}, `
The group is stable: 3 members have had their partitions for 5 minutes. Your Kafka has no topic gone, or hides it from the sidecars.
if gone is still needed, make the topic again; if it is there, grant the sidecars' user Describe and Read on it`},
		"two": {true, all, []group.OffsetDescription{at("old", 5, nil), at("gone", 6, nil)}, `
The group is stable: 3 members have had their partitions for 5 minutes. Your Kafka lacks 2 of its topics, or hides them from the sidecars: gone, old.
make those of the topics again that are still needed (gone, old); if they are there, grant the sidecars' user Describe and Read on them`},
		"it is there again": {true, all, []group.OffsetDescription{at("gone", 5, &end)}, `
The group is well: 3 members have had their partitions for 5 minutes.
`},
		"nothing was committed there": {true, all, []group.OffsetDescription{at("gone", -1, nil)}, `
The group is well: 3 members have had their partitions for 5 minutes.
`},
		"there was no look yet": {true, nil, []group.OffsetDescription{at("gone", 5, nil)}, `
The group is well: 3 members have had their partitions for 5 minutes.
`},
	} {
		var r *Report
		reported(func(of *Report, _ time.Time) {
			if r = of; !test.members {
				r.State, r.Members = "Empty", nil
			}
			r.Offsets = test.offsets
			r.addMissing(test.all)
		})
		if got := r.Summary + "\n" + strings.Join(r.Advice, "\n"); got != strings.TrimPrefix(test.want, "\n") {
			t.Errorf("%s:\n%s\n\nnot%s", name, got, test.want)
		}
	}
}

// Some clients join a group though the topic that they subscribe to does not exist.
func TestNonexistentSubscribedTopicIsMissing(t *testing.T) {
	for _, test := range []struct {
		topics []string
		err    error
		want   string
	}{
		{[]string{"ordres"}, nil, "Your Kafka has no topic ordres, or hides it from the sidecars.\nsee whether the consumers have the topic's name right (ordres)"},
		{[]string{"ordres"}, errors.New("no answer"), "1 member without partitions"},
		{[]string{"orders"}, nil, "1 member without partitions"},
	} {
		var r *Report
		reported(func(of *Report, _ time.Time) {
			r = of
			r.Members[2].Topics, r.Members[2].Partitions = test.topics, nil
			r.addMissingSubscriptions(t.Context(), &onlyOrders{refresh: func(done func(error)) { done(test.err) }})
		})
		if got := r.Summary + "\n" + strings.Join(r.Advice, "\n"); !strings.Contains(got, test.want) {
			t.Errorf("%+v: %s", test, got)
		}
	}
}

// An upstream that does not respond is no evidence that a topic is missing.
func TestTopicIsMissingOnlyIfUpstreamSaysSo(t *testing.T) {
	for _, test := range []struct {
		err  error
		want []string
	}{{nil, []string{"gone"}}, {errors.New("no answer"), nil}} {
		topics := &onlyOrders{refresh: func(done func(error)) { done(test.err) }}
		l := &Lag{coordinator: &Coordinator{topics: topics, logger: slog.New(slog.DiscardHandler)}, upstream: partialUpstream{silent: topicPartition{"orders", 1}}, logs: map[string][]partitionLog{}}
		l.topics = map[string]struct{}{"orders": {}, "gone": {}}
		err := l.pollLogOffsets(t.Context())
		if got := slices.Sorted(maps.Keys(*l.failures.missingTopics())); err == nil || len(l.failures.byTopic) != 2 || !slices.Equal(got, test.want) {
			t.Errorf("after %v: %v of %v are missing", test.err, got, l.failures.byTopic)
		}
	}
}

func TestDeletedTopicIsReportedUntilRecreated(t *testing.T) {
	withLag(t, LagConfig{MaxPartitions: 100}, func(m *lagHarness) {
		m.commits(3500)
		topics, wg := m.topics.(*onlyOrders), &mirrored{Coordinator: m.Coordinator, t: m.t, client: 8}
		for _, gone := range []bool{false, true, false} {
			topics.gone.Store(gone)
			time.Sleep(time.Minute)
			r := &Report{}
			if wg.report("g", r); slices.Contains(r.MissingTopics, "orders") != gone {
				m.t.Errorf("deleted: %v, but missing are %q", gone, r.MissingTopics)
			}
		}
	})
}
