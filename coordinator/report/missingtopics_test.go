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
		"no members": {false, all, []group.OffsetDescription{at("gone", 5, nil), at("gone", 6, nil)}, `
Topic gone does not exist upstream, or ACLs hide it from the sidecars. The group has had no members for 5 minutes. It still has committed offsets for 2 partitions.
recreate topic gone if it is still needed; if it exists, grant the sidecars' user the Describe and Read ACLs on it; if the group is no longer needed, delete it: 'offset-sidecar groups delete orders'`},
		"members read another topic": {true, all, []group.OffsetDescription{at("gone", 5, nil), at("t", 6, &end)}, `
Topic gone does not exist upstream, or ACLs hide it from the sidecars. The group has 3 members and has been stable for 5 minutes.
recreate topic gone if it is still needed; if it exists, grant the sidecars' user the Describe and Read ACLs on it`},
		"two missing topics": {true, all, []group.OffsetDescription{at("old", 5, nil), at("gone", 6, nil)}, `
2 of the group's topics do not exist upstream, or ACLs hide them from the sidecars: gone, old. The group has 3 members and has been stable for 5 minutes.
create the missing topics (gone, old) if they are still needed; if they exist, grant the sidecars' user the Describe and Read ACLs on them`},
		"topic was recreated": {true, all, []group.OffsetDescription{at("gone", 5, &end)}, `
Whether the group keeps up is not known yet. It has 3 members and has been stable for 5 minutes.
`},
		"no committed offset": {true, all, []group.OffsetDescription{at("gone", -1, nil)}, `
Whether the group keeps up is not known yet. It has 3 members and has been stable for 5 minutes.
`},
		"not polled yet": {true, nil, []group.OffsetDescription{at("gone", 5, nil)}, `
Whether the group keeps up is not known yet. It has 3 members and has been stable for 5 minutes.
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
		{[]string{"ordres"}, nil, "Topic ordres does not exist upstream, or ACLs hide it from the sidecars. The group has 3 members and has been stable for 5 minutes.\ncheck the topic name in the consumers' subscription (ordres)"},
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

// A consumer with its own login is assigned a topic that ACLs hide from the sidecars, so its offset fetches fail.
func TestAssignedTopicWithoutMetadataIsMissing(t *testing.T) {
	var r *Report
	reported(func(of *Report, _ time.Time) {
		r = of
		r.Members[2].Topics, r.Members[2].Partitions[0].Topic = []string{"secret"}, "secret"
		r.addMissingSubscriptions(t.Context(), ordersTopic{})
	})
	if !strings.HasPrefix(r.Summary, "Topic secret does not exist upstream, or ACLs hide it") {
		t.Error(r.Summary)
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
func (ordersTopic) IsHidden(string, [16]byte) bool    { return false }
