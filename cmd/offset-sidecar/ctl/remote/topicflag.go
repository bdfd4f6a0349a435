package remote

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/urfave/cli/v2"
)

// TopicFlag returns --topic. verb starts its help, and defaultText says what applies without it.
func TopicFlag(verb, defaultText string) cli.Flag {
	return &cli.GenericFlag{
		Name: "topic", Value: &subcommand.Values{}, DefaultText: defaultText,
		Usage: verb + " `TOPIC[:PARTITION,…]`; may be repeated",
	}
}

// SelectedTopics returns the topics and partitions that TopicFlag names.
func SelectedTopics(c *subcommand.Invocation) ([]group.Target, error) { return TopicsIn(c, "topic") }

// TopicsIn is SelectedTopics for another flag of that kind.
func TopicsIn(c *subcommand.Invocation, flag string) (selected []group.Target, err error) {
	for _, text := range *c.Generic(flag).(*subcommand.Values) {
		if err := phrase.CheckFilledIn(text); err != nil {
			return nil, c.UsageError("--" + flag + ": " + err.Error())
		}
		targets, err := parseTopic(text)
		if err != nil {
			return nil, c.UsageError(fmt.Sprintf("--%s %q %v", flag, text, err))
		}
		selected = append(selected, targets...)
	}
	return selected, nil
}

// parseTopic parses one value of --topic. A topic's name cannot contain a colon, comma, space or wildcard.
func parseTopic(text string) (targets []group.Target, err error) {
	topic, numbers, hasPartitions := strings.Cut(text, ":")
	if topic == "" || strings.ContainsAny(topic, ", *?") {
		return nil, errors.New("must name a single topic; repeat the flag for more")
	}
	if !hasPartitions {
		return []group.Target{{Topic: topic, Partition: group.AllPartitions}}, nil
	}

	for number := range strings.SplitSeq(numbers, ",") {
		partition, err := strconv.ParseUint(number, 10, 31)
		if err != nil {
			return nil, errors.New("must be TOPIC or TOPIC:PARTITION, with commas between partitions")
		}
		targets = append(targets, group.Target{Topic: topic, Partition: int32(partition)})
	}
	return targets, nil
}
