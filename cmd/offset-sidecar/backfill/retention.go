package backfill

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// maxTailBytes limits one round of reading the first records of a topic's ranges.
const maxTailBytes = 16 << 20

// oldestRecord returns the earliest time among the first records of a topic's ranges, or zero if it can read none.
func oldestRecord(ctx context.Context, k *remote.Kafka, topic string, ranges rangefile.Ranges) (oldest time.Time) {
	starts := map[int32]int64{}
	for _, r := range slices.Backward(ranges) {
		if r.Topic == topic {
			starts[r.Partition] = r.Start
		}
	}

	// A response may have space for only some of the partitions.
	for len(starts) > 0 {
		tails, _ := k.Tails(ctx, topic, starts, maxTailBytes)
		if len(tails) == 0 {
			break
		}
		for partition, tail := range tails {
			delete(starts, partition)
			if len(tail.Records) == 0 || tail.Records[0].At.Unix() <= 0 {
				continue
			}
			if at := tail.Records[0].At; oldest.IsZero() || at.Before(oldest) {
				oldest = at
			}
		}
	}
	return oldest
}

// retention is when the brokers delete a topic's records.
type retention struct {
	age          time.Duration // 0 if records do not expire with age
	hasSizeLimit bool
}

// readRetentions returns the retention of the topics whose configuration the brokers show.
func readRetentions(ctx context.Context, k *remote.Kafka, topics []string) map[string]retention {
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, topic := range topics {
		req.Resources = append(req.Resources, kmsg.DescribeConfigsRequestResource{
			ResourceType: kmsg.ConfigResourceTypeTopic,
			ResourceName: topic,
			ConfigNames:  []string{"cleanup.policy", "retention.ms", "retention.bytes"},
		})
	}
	resp, err := k.Raw.AskSeed(ctx, req)
	if err != nil {
		return nil
	}

	all := map[string]retention{}
	for _, r := range resp.(*kmsg.DescribeConfigsResponse).Resources {
		if r.ErrorCode == 0 {
			all[r.ResourceName] = parseRetention(r.Configs)
		}
	}
	return all
}

func parseRetention(configs []kmsg.DescribeConfigsResponseResourceConfig) retention {
	values := map[string]string{}
	for _, config := range configs {
		if config.Value != nil {
			values[config.Name] = *config.Value
		}
	}
	if !strings.Contains(values["cleanup.policy"], "delete") {
		return retention{}
	}

	// A value that is too large to parse is as good as no limit.
	age, _ := time.ParseDuration(values["retention.ms"] + "ms")
	size, _ := strconv.ParseInt(values["retention.bytes"], 10, 64)
	return retention{age: max(0, age), hasSizeLimit: size > 0}
}

// describeRetention says how long a topic's oldest record is safe.
func describeRetention(now time.Time, topic string, oldest time.Time, retentions map[string]retention) string {
	kept, isKnown := retentions[topic]
	left := oldest.Add(kept.age).Sub(now)

	var text string
	switch {
	case !isKnown:
		text = "unknown, because the brokers do not show the topic's configuration to this login"
	case kept.age == 0:
		text = "records do not expire with age"
	case oldest.IsZero():
		text = phrase.Duration(kept.age) + "; the age of the oldest record is unknown"
	case left <= 0:
		text = "the oldest record can expire at any moment; raise retention.ms first"
	default:
		text = "the oldest record has " + phrase.Duration(left) + " left before it can expire"
	}
	if kept.hasSizeLimit {
		text += "; retention.bytes can delete records at any age"
	}
	return fmt.Sprintf("Retention of %s: %s.", topic, text)
}
