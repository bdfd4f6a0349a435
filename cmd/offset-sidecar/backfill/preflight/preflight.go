// Package preflight compares ranges with the upstream cluster. It only reads, and changes no group.
//
// An error that is a [*part.Failure] means that the ranges cannot be processed. After any other, the cluster may just
// be unavailable. An [Absent] is in between.
package preflight

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/backfill/part"
	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kerr"
)

// Absent is the error for a topic or partition that a broker does not know. One that is starting may be wrong about that.
type Absent struct {
	Failure *part.Failure // what it means if it lasts
}

func (a Absent) Error() string { return a.Failure.Message }

// Identify checks that the partitions exist, and that no topic has been recreated. It returns the ranges with the topic
// ids that they lacked.
func Identify(ctx context.Context, k *remote.Kafka, ranges rangefile.Ranges) (rangefile.Ranges, error) {
	topics, err := k.DescribeTopics(ctx, ranges.Topics())
	if err != nil {
		return nil, err
	}

	identified := slices.Clone(ranges)
	for i, r := range ranges {
		topic := topics[r.Topic]
		id := rangefile.TopicID(topic.ID)
		isOtherID := !r.TopicID.IsZero() && r.TopicID != id
		switch {
		case errors.Is(topic.Err, kerr.UnknownTopicOrPartition):
			return nil, Absent{topicGonef(ranges.OfTopics(r.Topic),
				"topic %s does not exist at %s: it was deleted, or the range file is for another cluster", r.Topic, k.Label)}
		case errors.Is(topic.Err, kerr.TopicAuthorizationFailed):
			return nil, badRangef("access to topic %s is denied: set --upstream-config to a login that may read it", r.Topic)
		case topic.Err != nil:
			return nil, k.WrapErr("describing topic "+r.Topic, topic.Err)
		case isOtherID:
			failure := topicGonef(ranges.OfTopics(r.Topic), "topic %s has the id %v instead of %v: it was recreated, "+
				"or the range file is for another cluster, so its offsets name other records", r.Topic, id, r.TopicID)
			if id.IsZero() {
				return nil, Absent{failure}
			}
			return nil, failure
		case int(r.Partition) >= len(topic.Partitions):
			return nil, Absent{missingf(rangefile.Ranges{r},
				"topic %s has no partition %d; correct the range file", r.Topic, r.Partition)}
		}
		identified[i].TopicID = id
	}
	return identified, nil
}

// CheckOffsets checks that the logs contain the ranges. Its error lists every range for which they do not. If
// expiry is the only problem, the failure has the expired offsets as missing.
func CheckOffsets(ctx context.Context, k *remote.Kafka, ranges rangefile.Ranges) error {
	startOf, err := k.ListOffsets(ctx, remote.LogStart, ranges.Topics()...)
	if err != nil {
		return err
	}
	endOf, err := k.ListOffsets(ctx, remote.LogEnd, ranges.Topics()...)
	if err != nil {
		return err
	}

	var problems []string
	var expired rangefile.Ranges
	isPastEnd := false
	for _, r := range ranges {
		start, startErr := startOf(r.Topic, r.Partition)
		end, endErr := endOf(r.Topic, r.Partition)
		if err := cmp.Or(startErr, endErr); err != nil {
			return k.WrapErr("listing the offsets of "+phrase.Partition(r.Topic, r.Partition), err)
		}
		if problem := compareWithLog(r, start, end); problem != "" {
			problems = append(problems, problem)
		}
		isPastEnd = isPastEnd || end < r.Stop
		if start > r.Start {
			r.Stop = min(r.Stop, start)
			expired = append(expired, r)
		}
	}

	switch {
	case len(problems) == 0:
		return nil
	case isPastEnd:
		return badRangef("%s", strings.Join(problems, "\n"))
	}
	return missingf(expired, "%s", strings.Join(problems, "\n"))
}

func compareWithLog(r rangefile.Range, start, end int64) (problem string) {
	const expired = "%v have expired through retention, or were deleted; to continue without them, "
	switch {
	case start >= r.Stop:
		return fmt.Sprintf(expired+"remove them from the range file", r)
	case start > r.Start:
		r.Stop = start
		return fmt.Sprintf(expired+`set "start" to %d in the range file`, r, start)
	case end < r.Stop:
		return fmt.Sprintf(`%v reach past the end of the log; set "stop" to at most %d in the range file`, r, end)
	}
	return ""
}

func badRangef(format string, args ...any) error {
	return part.Failuref(part.BadRange, format, args...)
}

func missingf(missing rangefile.Ranges, format string, args ...any) *part.Failure {
	failure := part.Failuref(part.BadRange, format, args...)
	failure.Missing = missing
	return failure
}

func topicGonef(missing rangefile.Ranges, format string, args ...any) *part.Failure {
	failure := missingf(missing, format, args...)
	failure.IsTopicGone = true
	return failure
}
