package groups

import (
	"fmt"
	"regexp"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/urfave/cli/v2"
)

// selection is the topics and partitions that --topic names. If it is empty, it covers all of them.
type selection []group.Target

// topicFlags returns --topic and --all-topics. verb starts their help, and defaultText says what applies without them.
func topicFlags(verb, defaultText string) []cli.Flag {
	return []cli.Flag{
		remote.TopicFlag(verb, defaultText),
		&cli.BoolFlag{Name: "all-topics", Usage: "select all of the group's topics"},
	}
}

// limitFlags returns the topicFlags of a subcommand that applies to the whole group without them.
func limitFlags() []cli.Flag { return topicFlags("limit the command to", "the whole group") }

// parseSelection parses the topicFlags.
func parseSelection(c *subcommand.Invocation) (selection, error) {
	if c.Bool("all-topics") && c.IsSet("topic") {
		return nil, c.UsageError("--all-topics contradicts --topic; remove one of them")
	}

	return remote.SelectedTopics(c)
}

func (s *selection) add(topic string, partition int32) {
	*s = append(*s, group.Target{Topic: topic, Partition: partition})
}

func (s selection) covers(topic string, partition int32) bool {
	return len(s) == 0 || anyCovers(s, topic, partition)
}

// matcher returns a function like covers that does not search the selection, which may name every partition.
func (s selection) matcher() func(group.Partition) bool {
	covered := coverageOf(s)
	return func(p group.Partition) bool { return len(s) == 0 || covered.has(p.Topic, p.Index) }
}

// topics returns the named topics in order, each once.
func (s selection) topics() []string {
	var names []string
	for _, t := range s {
		names = append(names, t.Topic)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// unmatched returns the targets that cover none of the partitions.
func (s selection) unmatched(partitions []group.Partition) selection {
	isMatched := map[group.Partition]bool{}
	for _, p := range partitions {
		for _, target := range targetsOver(p) {
			isMatched[target] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(s), func(t group.Target) bool { return isMatched[coveredBy(t)] })
}

// topicArgs returns the --topic flags for targets.
func topicArgs(targets ...group.Target) (args []string) {
	var previous group.Target
	for _, t := range targets {
		switch {
		case t.Topic == "":
			// The whole group needs no flag.
		case t.Partition == group.AllPartitions:
			args = append(args, "--topic", t.Topic)
		case t.Topic == previous.Topic && previous.Partition != group.AllPartitions:
			args[len(args)-1] += fmt.Sprintf(",%d", t.Partition)
		default:
			args = append(args, "--topic", fmt.Sprintf("%s:%d", t.Topic, t.Partition))
		}
		previous = t
	}
	return args
}

// topicText returns the --topic flags for targets as the user would type them.
func topicText(targets ...group.Target) string {
	return phrase.Command{Args: topicArgs(targets...)}.String()
}

// partitionName matches TOPIC-N, the form in which partitions are printed.
var partitionName = regexp.MustCompile(`^(.+)-(\d+)$`)

// partitionHint returns the --topic syntax for a name that looks like TOPIC-N, and "" for other names.
func partitionHint(topic string) string {
	parts := partitionName.FindStringSubmatch(topic)
	if parts == nil {
		return ""
	}
	return fmt.Sprintf("for partition %s of topic %s, use --topic %s:%s", parts[2], parts[1], parts[1], parts[2])
}
