package groups

import (
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

func TestPlanNamesEveryoneWhoStops(t *testing.T) {
	const classic, consumer = group.ClassicType, group.ConsumerType
	first := []group.Target{{Topic: "t", Partition: 0}}
	for _, test := range []struct {
		groupType, lastMemberType, assignor string
		withheld                            []group.Target
		want                                string
	}{
		{classic, classic, "range", first, "3 of 3 members: a, b, c.\nThe group rebalances eagerly"},
		{classic, classic, "range", nil, "3 of 3 members: a, b, c.\nThe group rebalances eagerly"},
		{classic, classic, "cooperative-sticky", first, "1 of 3 members: a.\nOther partitions stay assigned"},
		{consumer, consumer, "range", first, "1 of 3 members: a.\nOther partitions do not stop"},
		{consumer, consumer, "uniform", nil, "Other partitions do not stop"},
		{consumer, classic, "uniform", first, "2 of 3 members: a, c.\nMembers that use the classic protocol"},
	} {
		d := &group.Description{Type: test.groupType, Protocol: test.assignor}
		for i, name := range []string{"a", "b", "c"} {
			d.Members = append(d.Members, group.MemberDescription{
				MemberName: group.MemberName{Client: name},
				Type:       test.groupType,
				Partitions: []group.TopicPartitions{{Topic: "t", Partitions: []int32{int32(i)}}},
			})
		}
		d.Members[2].Type = test.lastMemberType

		var plan strings.Builder
		printImpact(&plan, d, test.withheld)
		if !strings.Contains(plan.String(), test.want) {
			t.Errorf("%+v: got %q", test, plan.String())
		}
	}
}

func TestPlanForAllPartitionsMentionsNoOthers(t *testing.T) {
	for _, groupType := range []string{group.ClassicType, group.ConsumerType} {
		d := &group.Description{Type: groupType, Protocol: "cooperative-sticky", Members: []group.MemberDescription{{
			MemberName: group.MemberName{Client: "a"},
			Type:       groupType,
			Partitions: []group.TopicPartitions{{Topic: "t", Partitions: []int32{0, 1}}},
		}}}

		var all, one strings.Builder
		printImpact(&all, d, []group.Target{{Topic: "t", Partition: group.AllPartitions}})
		printImpact(&one, d, []group.Target{{Topic: "t", Partition: 1}})
		if all.String() != "This affects 1 of 1 member: a.\n" || !strings.Contains(one.String(), "Other partitions") {
			t.Errorf("%s: got %q for all partitions, and %q for one", groupType, &all, &one)
		}

		var resume strings.Builder
		d.Members[0].Partitions = nil
		printImpact(&resume, d, nil)
		if resume.Len() > 0 {
			t.Errorf("%s: got %q for resuming a group that has no partition assigned, want nothing", groupType, &resume)
		}
	}
}
