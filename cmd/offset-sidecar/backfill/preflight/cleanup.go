package preflight

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Cleanup is how the brokers remove a topic's old records.
type Cleanup struct {
	IsCompacted  bool
	Retention    time.Duration // 0 if records do not expire with age
	HasSizeLimit bool
	// Err is the broker's reason for not showing the topic's configuration. The other fields are then zero.
	Err error
}

// Cleanups holds a Cleanup by topic.
type Cleanups map[string]Cleanup

// ReadCleanups reads the configuration of topics.
func ReadCleanups(ctx context.Context, k *remote.Kafka, topics []string) (Cleanups, error) {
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
		return nil, k.WrapErr("reading the configuration of topics", err)
	}

	all := Cleanups{}
	for _, r := range resp.(*kmsg.DescribeConfigsResponse).Resources {
		cleanup := parseCleanup(r.Configs)
		cleanup.Err = kerr.ErrorForCode(r.ErrorCode)
		if kerr.IsRetriable(cleanup.Err) {
			return nil, k.WrapErr("reading the configuration of topic "+r.ResourceName, cleanup.Err)
		}
		all[r.ResourceName] = cleanup
	}
	return all, nil
}

func parseCleanup(configs []kmsg.DescribeConfigsResponseResourceConfig) Cleanup {
	values := map[string]string{}
	for _, config := range configs {
		if config.Value != nil {
			values[config.Name] = *config.Value
		}
	}

	cleanup := Cleanup{IsCompacted: strings.Contains(values["cleanup.policy"], "compact")}
	if strings.Contains(values["cleanup.policy"], "delete") {
		// A value that is too large to parse is as good as no limit.
		retention, _ := time.ParseDuration(values["retention.ms"] + "ms")
		size, _ := strconv.ParseInt(values["retention.bytes"], 10, 64)
		cleanup.Retention = max(0, retention)
		cleanup.HasSizeLimit = size > 0
	}
	return cleanup
}

// RefuseCompacted returns an error if a topic is compacted, or may be.
func (all Cleanups) RefuseCompacted() error {
	for _, topic := range slices.Sorted(maps.Keys(all)) {
		if err := all[topic].Err; err != nil {
			return badRangef("cannot tell whether topic %s is compacted, in which case an old record could overwrite a "+
				"newer one (%v); grant the login DescribeConfigs on it, or add --allow-compacted if order does not matter",
				topic, err)
		}
		if all[topic].IsCompacted {
			return badRangef("topic %s is compacted, so its records are probably updates, and an old one could "+
				"overwrite a newer one; stop the group and use --by-key, which keeps each key in order, or add "+
				"--allow-compacted (or --force) if order does not matter", topic)
		}
	}
	return nil
}
