package ownership

import (
	"slices"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

func TestResolveFollowsTheManual(t *testing.T) {
	for name, c := range map[string]struct{ stored, sent, local, upstream, want int64 }{
		"only a local commit":                {40, 40, 50, 40, 50},
		"only a local rewind":                {40, 40, 10, 40, 10},
		"a local rewind after a lost write":  {40, 50, 45, 40, 45},
		"only a local deletion":              {40, 40, none, 40, none},
		"only an upstream commit":            {40, 40, 40, 50, 50},
		"only an upstream rewind":            {40, 40, 40, 10, 10},
		"only an upstream deletion":          {40, 40, 40, none, none},
		"both advanced, local further":       {40, 40, 60, 50, 60},
		"both advanced, upstream further":    {40, 40, 50, 60, 60},
		"local rewind against a commit":      {40, 40, 10, 60, 10},
		"upstream rewind against a commit":   {40, 40, 60, 10, 10},
		"two rewinds":                        {40, 40, 20, 10, 10},
		"local deletion against a rewind":    {40, 40, none, 10, 10},
		"upstream deletion against a commit": {40, 40, 50, none, 50},
		"an unconfirmed write has arrived":   {40, 50, 45, 50, 45},
		"an unconfirmed rewind has arrived":  {40, 10, 45, 10, 45},
		"an unconfirmed write was lost":      {40, 50, 50, 40, 50},
		"rewind below an unconfirmed write":  {40, 50, 45, 60, 45},
		"a reset to -2 against a commit":     {40, 40, 60, -2, -2},
		"a local -2 against a commit":        {40, 40, -2, 60, -2},
		"a commit after a reset to -2":       {-2, -2, 10, -2, 10},
		"no base, upstream is higher":        {none, none, 10, 40, 40},
	} {
		if got := resolve(group.Base{Stored: c.stored, Sent: c.sent}, c.local, c.upstream); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}

// A mergeStory is one partition at a comparison, and what must become of it.
type mergeStory struct {
	story string
	facts partitionFacts
	want  mergeOutcome
}

var (
	baseAt40 = group.BaseAt(40)
	noBase   = group.BaseAt(none)
)

// A local commit differs from the upstream offset, and the manual's rules decide.
var conflictStories = []mergeStory{
	{
		story: "our consumers read on while Kafka was down",
		facts: partitionFacts{base: baseAt40, local: 50, upstream: 40},
		want:  keepsLocal,
	},
	{
		story: "an operator reset the group in Kafka while the sidecars were down",
		facts: partitionFacts{base: baseAt40, local: 40, upstream: 10},
		want:  takesUpstream,
	},
	{
		story: "an operator deleted the offset in Kafka while the sidecars were down",
		facts: partitionFacts{base: baseAt40, local: 40, upstream: none},
		want:  takesUpstream,
	},
	{
		story: "the offset expired in Kafka while our consumers read on",
		facts: partitionFacts{base: baseAt40, local: 50, upstream: none},
		want:  keepsLocal,
	},
	{
		story: "an operator rewound through a sidecar while a direct consumer read on",
		facts: partitionFacts{base: baseAt40, local: 10, upstream: 60},
		want:  keepsLocal,
	},
	{
		story: "an operator rewound in Kafka while our consumers read on",
		facts: partitionFacts{base: baseAt40, local: 60, upstream: 10},
		want:  takesUpstream,
	},
	{
		story: "both sides read on during a lapse, and our consumers came further",
		facts: partitionFacts{base: baseAt40, local: 60, upstream: 50},
		want:  keepsLocal,
	},
	{
		story: "both sides read on during a lapse, and the direct consumer came further",
		facts: partitionFacts{base: baseAt40, local: 50, upstream: 60},
		want:  takesUpstream,
	},
}

// The base does not show all that has happened in the sidecars.
var protectionStories = []mergeStory{
	{
		story: "a private group becomes mirrored, and must not skip to where others had come",
		facts: partitionFacts{base: noBase, local: 10, upstream: 60, group: groupFacts{wasPrivate: true}},
		want:  keepsLower,
	},
	{
		story: "a member started at the end of the log because Kafka was silent",
		facts: partitionFacts{base: noBase, local: 100, upstream: 40},
		want:  keepsLower,
	},
	{
		story: "a first commit was never mirrored, and others have since come further",
		facts: partitionFacts{base: noBase, local: 10, upstream: 60},
		want:  takesUpstream,
	},
	{
		story: "an experiment in off mode must not move the real group forward",
		facts: partitionFacts{base: noBase, local: 100, upstream: 40, group: groupFacts{wasPrivate: true}},
		want:  keepsLower,
	},
	{
		story: "a private group has the only copy of its offset",
		facts: partitionFacts{base: noBase, local: 100, upstream: none, mayBeRecreated: true},
		want:  keepsLocal,
	},
	{
		story: "the first write has arrived, although its response was lost",
		facts: partitionFacts{base: group.Base{Stored: none, Sent: 40}, local: 100, upstream: 40},
		want:  keepsLocal,
	},
	{
		story: "Kafka has dropped the offset, and no topic id shows that the topic is still the same",
		facts: partitionFacts{base: baseAt40, local: 50, upstream: none, mayBeRecreated: true},
		want:  restarts,
	},
	{
		story: "the group was deleted in Kafka after its sidecar and its consumers were killed",
		facts: partitionFacts{base: baseAt40, local: 50, upstream: none, group: groupFacts{hasStopped: true}},
		want:  discards,
	},
	{
		story: "likewise, but without a topic id the topic may have been recreated instead",
		facts: partitionFacts{base: baseAt40, local: 50, upstream: none, mayBeRecreated: true, group: groupFacts{hasStopped: true}},
		want:  restarts,
	},
	{
		story: "a stopped group's first commit has never reached Kafka",
		facts: partitionFacts{base: noBase, local: 50, upstream: none, group: groupFacts{hasStopped: true}},
		want:  keepsLocal,
	},
	{
		story: "the first commit in a recreated topic happens to equal the last one in the old topic",
		facts: partitionFacts{base: baseAt40, local: 40, upstream: none, isUnsent: true},
		want:  keepsLocal,
	},
	{
		story: "an operator has just rewound an assign() group that a direct consumer had advanced",
		facts: partitionFacts{
			base: baseAt40, local: 50, upstream: 60, isUnsent: true,
			group: groupFacts{runsUnclaimed: true},
		},
		want: keepsLocal,
	},
	{
		story: "a direct assign() consumer took the partition over after our last commit was mirrored",
		facts: partitionFacts{
			base: baseAt40, local: 40, upstream: 60,
			group: groupFacts{runsUnclaimed: true},
		},
		want: takesUpstream,
	},
	{
		story: "an assign() group was reset in Kafka just as one of its consumers committed",
		facts: partitionFacts{
			base: baseAt40, local: 50, upstream: 10, isUnsent: true,
			group: groupFacts{runsUnclaimed: true},
		},
		want: takesUpstream,
	},
	{
		story: "a member has just committed, but others came further during the lapse",
		facts: partitionFacts{base: baseAt40, local: 50, upstream: 60, isUnsent: true},
		want:  takesUpstream,
	},
}

// The base does not show what a lost sidecar cluster did last.
var recoveryStories = []mergeStory{
	{
		story: "the lost cluster mirrored a lower offset that the survivor has never seen",
		facts: partitionFacts{
			base: baseAt40, local: 60, upstream: 50,
			group: groupFacts{followsRecovery: true},
		},
		want: rewinds,
	},
	{
		story: "the survivor was in sync, and its last commit was never mirrored",
		facts: partitionFacts{
			base: baseAt40, local: 60, upstream: 40,
			group: groupFacts{followsRecovery: true},
		},
		want: keepsLocal,
	},
	{
		story: "the survivor may lag, so it may have missed a rewind to the base",
		facts: partitionFacts{
			base: baseAt40, local: 60, upstream: 40, mayHaveLostRewind: true,
			group: groupFacts{followsRecovery: true},
		},
		want: rewinds,
	},
	{
		story: "the survivor has a rewind that was never mirrored",
		facts: partitionFacts{
			base: baseAt40, local: 10, upstream: 40, mayHaveLostRewind: true,
			group: groupFacts{followsRecovery: true},
		},
		want: keepsLocal,
	},
	{
		story: "the survivor has a first commit that was never mirrored",
		facts: partitionFacts{
			base: noBase, local: 60, upstream: none, mayHaveLostRewind: true,
			group: groupFacts{followsRecovery: true},
		},
		want: keepsLocal,
	},
	{
		story: "a reset below the base is certain, so it is taken as it is",
		facts: partitionFacts{
			base: baseAt40, local: 60, upstream: 10,
			group: groupFacts{followsRecovery: true},
		},
		want: takesUpstream,
	},
	{
		story: "the recovered sidecars point to another upstream cluster",
		facts: partitionFacts{
			base: noBase, local: 60, upstream: 50,
			group: groupFacts{followsRecovery: true, wasPrivate: true},
		},
		want: keepsLower,
	},
	{
		story: "the survivor has only a copy, so there is no commit to rewind",
		facts: partitionFacts{
			base: baseAt40, local: 60, upstream: 50, origin: fromImport,
			group: groupFacts{followsRecovery: true},
		},
		want: takesUpstream,
	},
}

// The sidecars have no commit in the partition.
var noCommitStories = []mergeStory{
	{
		story: "a group is imported for the first time",
		facts: partitionFacts{
			base: noBase, local: none, upstream: 40, origin: noLocalOffset,
			group: groupFacts{wasPrivate: true},
		},
		want: takesUpstream,
	},
	{
		story: "the local offset expired while the group was unclaimed, but Kafka still has it",
		facts: partitionFacts{base: baseAt40, local: none, upstream: 40, origin: noLocalOffset},
		want:  takesUpstream,
	},
	{
		story: "an offset that was deleted through a sidecar does not come back",
		facts: partitionFacts{
			base: baseAt40, local: none, upstream: 40, origin: noLocalOffset,
			group: groupFacts{isDeleting: true},
		},
		want: keepsLocal,
	},
	{
		story: "a direct consumer committed before that deletion reached Kafka",
		facts: partitionFacts{
			base: baseAt40, local: none, upstream: 50, origin: noLocalOffset,
			group: groupFacts{isDeleting: true},
		},
		want: takesUpstream,
	},
	{
		story: "a copy is still up to date",
		facts: partitionFacts{base: baseAt40, local: 40, upstream: 40, origin: fromImport},
		want:  keepsLocal,
	},
	{
		story: "a copy follows the outcome of the group's own transaction",
		facts: partitionFacts{
			base: baseAt40, local: 30, upstream: 40, origin: fromImport,
			group: groupFacts{isTransactional: true},
		},
		want: takesUpstream,
	},
	{
		story: "a copy follows a change of metadata",
		facts: partitionFacts{base: baseAt40, local: 40, upstream: 40, origin: fromImport, metadataDiffers: true},
		want:  takesUpstream,
	},
	{
		story: "our last commit in the old topic was mirrored into the recreated one",
		facts: partitionFacts{
			base: baseAt40, local: 40, upstream: 40, origin: fromEarlierTopic,
			group: groupFacts{isCurrent: true},
		},
		want: keepsLocal,
	},
	{
		story: "a direct consumer has committed in the recreated topic",
		facts: partitionFacts{
			base: baseAt40, local: 40, upstream: 5, origin: fromEarlierTopic,
			group: groupFacts{isCurrent: true},
		},
		want: takesUpstream,
	},
	{
		story: "the group's own transaction has committed in the recreated topic",
		facts: partitionFacts{
			base: baseAt40, local: 90, upstream: 40, origin: fromEarlierTopic,
			group: groupFacts{isCurrent: true, isTransactional: true},
		},
		want: takesUpstream,
	},
	{
		story: "the topic was recreated and read to the same offset while the group was released",
		facts: partitionFacts{
			base: baseAt40, local: 40, upstream: 40, origin: fromEarlierTopic,
			group: groupFacts{isReleased: true},
		},
		want: takesUpstream,
	},
}

// Both sides have the same offset.
var tieStories = []mergeStory{
	{
		story: "our last commit has been mirrored",
		facts: partitionFacts{base: baseAt40, local: 40, upstream: 40},
		want:  keepsLocal,
	},
	{
		story: "our consumer has committed the same offset with new metadata",
		facts: partitionFacts{base: baseAt40, local: 40, upstream: 40, metadataDiffers: true},
		want:  keepsLocal,
	},
	{
		story: "a direct consumer has done that while the group was released",
		facts: partitionFacts{
			base: baseAt40, local: 40, upstream: 40, metadataDiffers: true,
			group: groupFacts{isReleased: true},
		},
		want: takesUpstream,
	},
	{
		story: "a direct producer has left a transaction open, whose outcome must count",
		facts: partitionFacts{base: baseAt40, local: 40, upstream: 40, inOpenTransaction: true},
		want:  takesUpstream,
	},
	{
		story: "the open transaction is the group's own",
		facts: partitionFacts{
			base: baseAt40, local: 40, upstream: 40, inOpenTransaction: true,
			group: groupFacts{isTransactional: true},
		},
		want: keepsLocal,
	},
}

func TestEachMergeStoryEndsWithTheRightOffset(t *testing.T) {
	for _, c := range slices.Concat(conflictStories, protectionStories, recoveryStories, noCommitStories, tieStories) {
		if got := outcomeOf(c.facts); got != c.want {
			t.Errorf("%s: got %q, want %q", c.story, got, c.want)
		}
	}
}
