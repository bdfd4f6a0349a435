package report

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

func TestMissingTopicsAreReportedWithHint(t *testing.T) {
	all := map[string]bool{"gone": true, "old": true, "of-another-group": true}
	end := int64(9)
	at := func(topic string, offset int64, end *int64) group.OffsetDescription {
		return group.OffsetDescription{Topic: topic, Offset: offset, End: end}
	}
	for name, test := range map[string]struct {
		members bool
		all     map[string]bool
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
			r.addMissingSubscriptions(t.Context(), ordersTopic{refreshErr: test.err})
		})
		if got := r.Summary + "\n" + strings.Join(r.Advice, "\n"); !strings.Contains(got, test.want) {
			t.Errorf("%+v: %s", test, got)
		}
	}
}

// ordersTopic is the metadata of an upstream with one topic, "orders".
type ordersTopic struct{ refreshErr error }

func (o ordersTopic) Topics() group.Topics                          { return o }
func (o ordersTopic) RefreshTopics(context.Context, []string) error { return o.refreshErr }
func (ordersTopic) Topic(name string) ([16]byte, int32, bool) {
	return [16]byte{1}, 3, name == "orders"
}
func (ordersTopic) TopicName([16]byte) (string, bool) { return "", false }
func (ordersTopic) Fresh(string, time.Duration) bool  { return true }
