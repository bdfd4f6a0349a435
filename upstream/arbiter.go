package upstream

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// leaseHeader is the header with the milliseconds for which a decision cannot be replaced.
const leaseHeader = "stands_ms"

// Decision is the chosen one of several proposals.
type Decision struct {
	Winner string
	// New says that the proposal just made was chosen, just now.
	New bool
}

// Decide returns the choice made under a name: the first proposal ever made, or its latest replacement. With anew the caller
// knows that nothing is left of the last decision's results, and proposes itself instead.
//
// The decisions are records of a topic of that name with one partition, which never expire: all read the same. The first
// record decides. A later one replaces the newest decision if its key is that one's offset, and if it was appended when that
// one no longer stood; so of several simultaneous proposals only one is chosen. A decision stands until the chosen one has
// started, and the upstream knows of it: for the time given in its proposal. Later another may be about to replace it; so if
// it asks again it may or may not be chosen.
//
// It needs the rights to describe, read, write and, once, create the topic. An error says nothing about the decision.
func (c *Client) Decide(ctx context.Context, topic, proposal string, lease time.Duration, replace bool) (Decision, error) {
	// A separate client: it consumes, and gives up only with ctx.
	kafka, err := kgo.NewClient(append(c.opts[:len(c.opts):len(c.opts)],
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().At(0)}}),
		kgo.RequiredAcks(kgo.AllISRAcks()), kgo.ProducerBatchCompression(kgo.NoCompression()),
	)...)
	if err != nil {
		return Decision{}, fmt.Errorf("configuring the client of the upstream: %w", err)
	}
	defer kafka.Close()
	decision, err := decide(ctx, kafka, topic, proposal, lease, replace)
	if err != nil {
		return Decision{}, fmt.Errorf("deciding by the topic %s of the upstream: %w", topic, err)
	}
	return decision, nil
}

func decide(ctx context.Context, kafka *kgo.Client, topic, proposal string, lease time.Duration, replace bool) (Decision, error) {
	end, err := prepareDecisionTopic(ctx, kafka, topic)
	if err != nil {
		return Decision{}, err
	}
	var newest *kgo.Record
	if end > 0 {
		if newest, err = readDecisions(ctx, kafka, nil, end-1); err != nil {
			return Decision{}, err
		}
		if winner := string(newest.Value); !replace && winner != proposal {
			return Decision{Winner: winner}, nil
		}
	}
	own := &kgo.Record{Topic: topic, Value: []byte(proposal), Headers: []kgo.RecordHeader{
		{Key: leaseHeader, Value: strconv.AppendInt(nil, lease.Milliseconds(), 10)},
	}}
	if newest != nil {
		own.Key = strconv.AppendInt(nil, newest.Offset, 10)
	}
	if err := kafka.ProduceSync(ctx, own).FirstErr(); err != nil {
		return Decision{}, err
	}
	if newest, err = readDecisions(ctx, kafka, newest, own.Offset); err != nil {
		return Decision{}, err
	}
	return Decision{Winner: string(newest.Value), New: newest.Offset == own.Offset}, nil
}

// prepareDecisionTopic returns the topic's end, and creates it if needed.
func prepareDecisionTopic(ctx context.Context, kafka *kgo.Client, topic string) (end int64, err error) {
	admin := kadm.NewClient(kafka)
	if err := createDecisionTopic(ctx, admin, topic); err != nil {
		return 0, err
	}
	var starts, ends kadm.ListedOffsets
	for { // a topic just created is not known everywhere at once
		if starts, err = admin.ListStartOffsets(ctx, topic); err == nil {
			err = starts.Error()
		}
		if err == nil {
			if ends, err = admin.ListEndOffsets(ctx, topic); err == nil {
				err = ends.Error()
			}
		}
		if err == nil {
			break
		}
		if !kerr.IsRetriable(err) || !sleepContext(ctx, initialBackoff) {
			return 0, err
		}
	}
	if len(ends[topic]) != 1 {
		return 0, fmt.Errorf("it has %d partitions: only a single one shows who came first", len(ends[topic]))
	}
	if start, _ := starts.Lookup(topic, 0); start.Offset > 0 {
		return 0, errors.New("its first record has been deleted, so it no longer tells who won: " +
			"if no sidecar of this cluster has any state left, delete the topic to have it decided again")
	}
	last, _ := ends.Lookup(topic, 0)
	return last.Offset, nil
}

// readDecisions reads up to an offset and returns the newest decision; newest is that of the records before.
func readDecisions(ctx context.Context, kafka *kgo.Client, newest *kgo.Record, last int64) (*kgo.Record, error) {
	for {
		fetches := kafka.PollRecords(ctx, 1)
		if err := fetches.Err0(); err != nil {
			return nil, err
		}
		for _, record := range fetches.Records() {
			switch {
			case newest == nil && record.Offset != 0:
				return nil, fmt.Errorf("its first record is missing: it begins with offset %d", record.Offset)
			case newest == nil, string(record.Key) == strconv.FormatInt(newest.Offset, 10) && !record.Timestamp.Before(leaseExpiry(newest)):
				newest = record
			}
			if record.Offset >= last {
				return newest, nil
			}
		}
		if err := fetches.Err(); err != nil {
			return nil, err
		}
	}
}

func leaseExpiry(decision *kgo.Record) time.Time {
	for _, h := range decision.Headers {
		if ms, err := strconv.ParseInt(string(h.Value), 10, 32); h.Key == leaseHeader && err == nil {
			return decision.Timestamp.Add(time.Duration(ms) * time.Millisecond)
		}
	}
	return decision.Timestamp
}

// createDecisionTopic creates the topic if it is missing. Compaction or a retention time would change the decisions, as could the
// writers' clocks, so the broker's is used; a broker that is cut off must not decide alone, where there are others.
func createDecisionTopic(ctx context.Context, admin *kadm.Client, topic string) error {
	config := map[string]*string{}
	for key, value := range map[string]string{"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1", "message.timestamp.type": "LogAppendTime"} {
		config[key] = &value
	}
	majority := "2"
	config["min.insync.replicas"] = &majority
	created, err := admin.CreateTopic(ctx, 1, 3, config, topic)
	if err == nil {
		err = created.Err
	}
	if errors.Is(err, kerr.InvalidReplicationFactor) { // fewer brokers
		delete(config, "min.insync.replicas")
		if created, err = admin.CreateTopic(ctx, 1, -1, config, topic); err == nil {
			err = created.Err
		}
	}
	if err == nil || errors.Is(err, kerr.TopicAlreadyExists) {
		return nil
	}
	// Without the right to create it we may still use an existing one.
	topics, listErr := admin.ListTopics(ctx, topic)
	if listErr == nil && topics.Error() == nil && len(topics[topic].Partitions) > 0 {
		return nil
	}
	return fmt.Errorf("creating it (one partition, retention.ms and retention.bytes -1, not compacted, message.timestamp.type LogAppendTime): %w", err)
}

// sleepContext waits, and says whether there is time left.
func sleepContext(ctx context.Context, wait time.Duration) bool {
	select {
	case <-time.After(wait):
		return true
	case <-ctx.Done():
		return false
	}
}
