package quirks

import (
	"slices"
	"strings"
)

// Framework is what a framework needs from a pause or a live seek, which take partitions out of the assignments that its
// assignor has made. The zero value needs nothing. Test: TestManualSaysWhatEachFrameworkDoes.
type Framework struct {
	Name string
	// Assignor is the protocol name in its joins, or "" if only its changelogs identify it.
	Assignor string

	// ChecksAssignment means that it fails if its partitions differ from those in its user data, whose format is
	// private. So a command removes its members instead, and a pause keeps them out of the group.
	ChecksAssignment bool
	// IsCopartitioned means that it fails unless all topics in its assignment have the same partitions.
	IsCopartitioned bool
	// isChangelog recognizes the topics from which it restores its state. It needs their partitions together with those
	// of its input, and never commits in them. So a command leaves them alone.
	isChangelog func(group, topic string) bool
	// LoadsTable means that it keeps a value for each key in the topic [TableOf] its group, if that exists. It reads
	// that topic once for each assignment, without subscribing to it.
	LoadsTable bool

	// Refusal says why no pause or live seek is safe, or is "".
	Refusal string
	// PauseWarning and SeekWarning say what else the command does to it.
	PauseWarning, SeekWarning string
}

const (
	keptOutWarning = "its members stop at their next heartbeat, are kept out until it is resumed, " +
		"and then repeat the work that they had not committed"
	replyWarning = "every send() fails in an instance that has no reply partition, and pending requests can time out"
)

// frameworks has a row for each. Of two with one assignor, the second applies to the groups that have its changelogs.
var frameworks = []Framework{
	{ // Seen in 4.3.
		Name:             "Kafka Streams",
		Assignor:         StreamsAssignor,
		ChecksAssignment: true,
		PauseWarning:     keptOutWarning,
		SeekWarning:      "all its members are removed and rejoin, and its state stores are not rewound",
	},
	{ // Seen in 0.15. Its aiokafka stops rejoining once the application has not polled for that long.
		Name:             "Faust",
		Assignor:         "faust",
		ChecksAssignment: true,
		PauseWarning: keptOutWarning + ". After a pause of more than broker_max_poll_interval (by default 1,000 s), " +
			"they need a restart",
		SeekWarning: "all its members are removed and rejoin",
	},
	{ // Seen in 0.15, also on Kafka alone. At the end of a recovery it can fetch from partitions that it has paused.
		Name:             "Faust",
		Assignor:         "faust",
		ChecksAssignment: true,
		isChangelog:      isFaustChangelog,
		Refusal:          "Faust can skip records of a backlog whenever it restores its tables, as it does after a rebalance",
	},
	{ // Seen in 3.28.
		Name:        "Quix Streams",
		isChangelog: isQuixChangelog,
		SeekWarning: "its state is not rewound",
	},
	{ // From its source, Processor.assignmentFromSession.
		Name:            "Goka",
		Assignor:        "copartition",
		IsCopartitioned: true,
		LoadsTable:      true,
		SeekWarning:     "its tables are not rewound",
	},
	{ // Seen in 11.2.
		Name:         "NestJS request-reply",
		Assignor:     "NestReplyPartitionAssigner",
		PauseWarning: replyWarning,
		SeekWarning:  replyWarning,
	},
}

// plainAssignors are those of the tested client libraries, which accept any part of their assignment.
var plainAssignors = []string{"range", "roundrobin", "sticky", "cooperative-sticky", "RoundRobinAssigner"}

// TableOf returns the name of a group's table, with Goka's default suffix.
func TableOf(group string) string { return group + "-table" }

func isFaustChangelog(group, topic string) bool {
	return strings.HasPrefix(topic, group+"-") && strings.HasSuffix(topic, "-changelog")
}

// isQuixChangelog recognizes changelog__GROUP--…. In Quix Cloud, the workspace precedes that name and the group's id.
// For any other group, the topic is an ordinary one.
func isQuixChangelog(group, topic string) bool {
	workspace, name, found := strings.Cut(topic, "changelog__")
	if !found {
		return false
	}
	return strings.HasPrefix(name, strings.TrimPrefix(group, workspace)+"--")
}

// FrameworkWithAssignor returns the framework that a classic group's assignor identifies, or the zero value.
func FrameworkWithAssignor(assignor string) Framework {
	for _, f := range frameworks {
		if f.Assignor != "" && f.Assignor == assignor {
			return f
		}
	}
	return Framework{}
}

// FrameworkOf is like FrameworkWithAssignor, but also looks at the topics to which the group subscribes.
func FrameworkOf(assignor, group string, topics []string) Framework {
	for _, f := range frameworks {
		if slices.ContainsFunc(topics, func(topic string) bool { return f.hasChangelog(assignor, group, topic) }) {
			return f
		}
	}
	return FrameworkWithAssignor(assignor)
}

// IsChangelog reports whether a group's framework keeps its state in a topic. assignor is "" if it is not known.
func IsChangelog(assignor, group, topic string) bool {
	for i := range frameworks {
		if frameworks[i].hasChangelog(assignor, group, topic) {
			return true
		}
	}
	return false
}

func (f *Framework) hasChangelog(assignor, group, topic string) bool {
	mayUseAssignor := f.Assignor == "" || f.Assignor == assignor
	return mayUseAssignor && f.isChangelog != nil && f.isChangelog(group, topic)
}

// IsTestedAssignor reports whether it is known what pauses and live seeks do to a classic group with this assignor.
func IsTestedAssignor(assignor string) bool {
	return slices.Contains(plainAssignors, assignor) || FrameworkWithAssignor(assignor).Name != ""
}

// FrameworksThatCheckAssignments returns the names of the frameworks with ChecksAssignment.
func FrameworksThatCheckAssignments() (names []string) {
	for _, f := range frameworks {
		if f.ChecksAssignment {
			names = append(names, f.Name)
		}
	}
	return slices.Compact(names)
}
