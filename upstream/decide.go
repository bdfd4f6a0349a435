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

// leaseHeader is the record header that holds a decision's lease: the milliseconds during which it cannot be replaced.
const leaseHeader = "stands_ms"

// noteHeader is the record header that describes the proposer.
const noteHeader = "sidecar"

// Proposal is a candidate in [Client.Decide].
type Proposal struct {
	Value string
	Note  string // describes the proposer to the others; may be ""
}

// Decision is the result of [Client.Decide].
type Decision struct {
	Winner string
	Note   string    // of the winning proposal
	At     time.Time // when it was appended
	// New reports whether this call's proposal has just won.
	New bool
}

// Decide uses an upstream topic to choose one of several competing proposals. It returns the first proposal ever made,
// or its latest replacement. A caller sets replace if it knows that nothing remains of the previous winner's state, to
// offer its own proposal as the replacement.
//
// The topic has one partition and unlimited retention, so every caller reads the same records. The first record wins. A
// later record replaces the current decision if its key is that decision's offset and it was appended after that
// decision's lease expired. At most one of several concurrent proposals can therefore win. The lease gives the winner
// time to start and to become visible upstream. Once it has expired, another caller may be about to replace the winner,
// so a winner that calls Decide again may lose.
//
// Decide needs the Describe, Read and Write ACLs on the topic, and Create on first use. After an error the outcome is
// unknown.
func (c *Client) Decide(
	ctx context.Context, topic string, proposal Proposal, lease time.Duration, replace bool,
) (Decision, error) {
	// Use a separate client, because this one consumes and must keep retrying until ctx is done.
	kafka, err := kgo.NewClient(append(c.opts[:len(c.opts):len(c.opts)],
		kgo.SeedBrokers(c.seedsWith(c.Brokers().Brokers)...),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().At(0)}}),
		kgo.RequiredAcks(kgo.AllISRAcks()), kgo.ProducerBatchCompression(kgo.NoCompression()),
		// Idempotent writes may need an ACL on the cluster. If a retry appends the proposal twice, the winner sees New
		// as false and waits for the next election, which is safe.
		kgo.DisableIdempotentWrite(),
	)...)
	if err != nil {
		return Decision{}, fmt.Errorf("configure upstream client: %w", err)
	}
	defer kafka.Close()
	decision, err := decide(ctx, kafka, topic, proposal, lease, replace)
	if err != nil {
		return Decision{}, fmt.Errorf("upstream election topic %s: %w", topic, err)
	}
	return decision, nil
}

func decide(
	ctx context.Context, kafka *kgo.Client, topic string, proposal Proposal, lease time.Duration, replace bool,
) (Decision, error) {
	end, err := prepareDecisionTopic(ctx, kafka, topic)
	if err != nil {
		return Decision{}, err
	}
	var newest *kgo.Record
	if end > 0 {
		if newest, err = readDecisions(ctx, kafka, nil, end-1); err != nil {
			return Decision{}, err
		}
		if !replace && string(newest.Value) != proposal.Value {
			return decisionOf(newest, false), nil
		}
	}
	proposed := &kgo.Record{Topic: topic, Value: []byte(proposal.Value), Headers: []kgo.RecordHeader{
		{Key: leaseHeader, Value: strconv.AppendInt(nil, lease.Milliseconds(), 10)},
		{Key: noteHeader, Value: []byte(proposal.Note)},
	}}
	if newest != nil {
		proposed.Key = strconv.AppendInt(nil, newest.Offset, 10)
	}
	if err := kafka.ProduceSync(ctx, proposed).FirstErr(); err != nil {
		return Decision{}, err
	}
	if newest, err = readDecisions(ctx, kafka, newest, proposed.Offset); err != nil {
		return Decision{}, err
	}
	return decisionOf(newest, newest.Offset == proposed.Offset), nil
}

func decisionOf(winner *kgo.Record, isNew bool) Decision {
	d := Decision{Winner: string(winner.Value), At: winner.Timestamp, New: isNew}
	for _, h := range winner.Headers {
		if h.Key == noteHeader {
			d.Note = string(h.Value)
		}
	}
	return d
}

// prepareDecisionTopic creates the topic if needed, checks that it is usable, and returns its end offset.
func prepareDecisionTopic(ctx context.Context, kafka *kgo.Client, topic string) (end int64, err error) {
	admin := kadm.NewClient(kafka)
	if err := createDecisionTopic(ctx, admin, topic); err != nil {
		return 0, err
	}
	var starts, ends kadm.ListedOffsets
	for { // a new topic takes a moment to reach all brokers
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
		return 0, fmt.Errorf("the topic has %d partitions but must have exactly one", len(ends[topic]))
	}
	if start, _ := starts.Lookup(topic, 0); start.Offset > 0 {
		return 0, errors.New("the first record has been deleted, so the election's winner is unknown: " +
			"if no sidecar of this cluster still has data, delete the topic to hold a new election")
	}
	last, _ := ends.Lookup(topic, 0)
	return last.Offset, nil
}

// readDecisions consumes through offset last and returns the decision in force at that point. newest is the decision in
// force after the records already consumed, or nil.
func readDecisions(ctx context.Context, kafka *kgo.Client, newest *kgo.Record, last int64) (*kgo.Record, error) {
	for {
		fetches := kafka.PollRecords(ctx, 1)
		if err := fetches.Err0(); err != nil {
			return nil, err
		}
		for _, record := range fetches.Records() {
			switch {
			case newest == nil && record.Offset != 0:
				return nil, fmt.Errorf("the first record is missing: the topic starts at offset %d", record.Offset)
			case newest == nil,
				string(record.Key) == strconv.FormatInt(newest.Offset, 10) &&
					!record.Timestamp.Before(leaseExpiry(newest)):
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

// createDecisionTopic creates the topic if it does not exist. Compaction and retention are off, because they would
// change the outcome. Timestamps come from the broker, so that the writers' clocks do not matter. With three or more
// brokers, min.insync.replicas=2 keeps an isolated broker from deciding alone.
func createDecisionTopic(ctx context.Context, admin *kadm.Client, topic string) error {
	config := map[string]*string{}
	for key, value := range map[string]string{
		"cleanup.policy":         "delete",
		"retention.ms":           "-1",
		"retention.bytes":        "-1",
		"message.timestamp.type": "LogAppendTime",
	} {
		config[key] = &value
	}
	majority := "2"
	config["min.insync.replicas"] = &majority
	created, err := admin.CreateTopic(ctx, 1, 3, config, topic)
	if err == nil {
		err = created.Err
	}
	if errors.Is(err, kerr.InvalidReplicationFactor) { // fewer than three brokers
		delete(config, "min.insync.replicas")
		if created, err = admin.CreateTopic(ctx, 1, -1, config, topic); err == nil {
			err = created.Err
		}
	}
	if err == nil || errors.Is(err, kerr.TopicAlreadyExists) {
		return nil
	}
	// Without the Create ACL we can still use an existing topic.
	topics, listErr := admin.ListTopics(ctx, topic)
	if listErr == nil && topics.Error() == nil && len(topics[topic].Partitions) > 0 {
		return nil
	}
	return fmt.Errorf("create the topic (one partition, retention.ms and retention.bytes -1, not compacted, "+
		"message.timestamp.type LogAppendTime): %w", err)
}

// sleepContext waits for the given time. It returns false if ctx is done first.
func sleepContext(ctx context.Context, wait time.Duration) bool {
	select {
	case <-time.After(wait):
		return true
	case <-ctx.Done():
		return false
	}
}
