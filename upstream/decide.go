package upstream

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// tenureHeader is the record header that holds a decision's tenure: the milliseconds during which it cannot be replaced.
const tenureHeader = "stands_ms"

// noteHeader is the record header that describes the proposer.
const noteHeader = "sidecar"

// Proposal is a candidate in [Client.Decide].
type Proposal struct {
	Value string
	Note  string // describes the proposer to the others; may be ""
	// Check, if set, is called just before the proposal is appended, and its error ends the call. expired reports
	// whether the topic once had records but has lost them all, so that the previous winner is unknown.
	Check func(expired bool) error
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
// decision's tenure expired. At most one of several concurrent proposals can therefore win. The tenure gives the winner
// time to start and to become visible upstream. Once it has expired, another caller may be about to replace the winner,
// so a winner that calls Decide again may lose.
//
// If retention has deleted records after all, the first remaining one counts as the first.
//
// Decide needs the Describe, Read and Write ACLs on the topic, and Create on first use. After an error the outcome is
// unknown.
func (c *Client) Decide(
	ctx context.Context, topic string, proposal Proposal, tenure time.Duration, replace bool,
) (Decision, error) {
	// Use a separate client, because this one consumes and must keep retrying until ctx is done.
	kafka, err := kgo.NewClient(append(c.opts[:len(c.opts):len(c.opts)],
		kgo.SeedBrokers(c.seedsWith(c.Brokers().Brokers)...),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().AtStart()}}),
		kgo.RequiredAcks(kgo.AllISRAcks()), kgo.ProducerBatchCompression(kgo.NoCompression()),
		// Idempotent writes may need an ACL on the cluster. If a retry appends the proposal twice, the winner sees New
		// as false and waits for the next election, which is safe.
		kgo.DisableIdempotentWrite(),
	)...)
	if err != nil {
		return Decision{}, fmt.Errorf("configure upstream client: %w", err)
	}
	defer kafka.Close()
	decision, err := decide(ctx, kafka, topic, proposal, tenure, replace)
	if err != nil {
		return Decision{}, fmt.Errorf("upstream election topic %s: %w", topic, err)
	}
	return decision, nil
}

func decide(
	ctx context.Context, kafka *kgo.Client, topic string, proposal Proposal, tenure time.Duration, replace bool,
) (Decision, error) {
	start, end, err := prepareElectionTopic(ctx, kafka, topic)
	if err != nil {
		return Decision{}, err
	}
	proposed := &kgo.Record{Topic: topic, Value: []byte(proposal.Value), Headers: []kgo.RecordHeader{
		{Key: tenureHeader, Value: strconv.AppendInt(nil, tenure.Milliseconds(), 10)},
		{Key: noteHeader, Value: []byte(proposal.Note)},
	}}
	e := election{decisions: map[string]bool{}}
	if end > start {
		if err := e.readThrough(ctx, kafka, end-1); err != nil {
			return Decision{}, err
		}
		if !replace && string(e.winner.Value) != proposal.Value {
			return decisionOf(e.winner, false), nil
		}
		proposed.Key = []byte(keyToReplace(e.winner))
	}
	if proposal.Check != nil {
		if err := proposal.Check(start > 0 && start == end); err != nil {
			return Decision{}, err
		}
	}
	if err := kafka.ProduceSync(ctx, proposed).FirstErr(); err != nil {
		return Decision{}, err
	}
	if err := e.readThrough(ctx, kafka, proposed.Offset); err != nil {
		return Decision{}, err
	}
	return decisionOf(e.winner, e.winner.Offset == proposed.Offset && !e.winner.Timestamp.Before(e.disputedUntil)), nil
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

// election is the outcome of the records that have been read.
type election struct {
	winner    *kgo.Record     // nil before the first record
	decisions map[string]bool // the keyToReplace of every winner so far
	// disputedUntil is the latest tenure expiry of a record whose key names none of the decisions. Its proposer may have
	// read from another start offset, and so have won in its own view.
	disputedUntil time.Time
}

// keyToReplace returns the key of a proposal that is to replace decision.
func keyToReplace(decision *kgo.Record) string { return strconv.FormatInt(decision.Offset, 10) }

func (e *election) add(record *kgo.Record) {
	switch key := string(record.Key); {
	case e.winner == nil, key == keyToReplace(e.winner) && !record.Timestamp.Before(tenureExpiry(e.winner)):
		e.winner, e.decisions[keyToReplace(record)] = record, true
	case !e.decisions[key] && tenureExpiry(record).After(e.disputedUntil):
		e.disputedUntil = tenureExpiry(record)
	}
}

// readThrough consumes the records up to and including offset last.
func (e *election) readThrough(ctx context.Context, kafka *kgo.Client, last int64) error {
	for {
		pollCtx, cancel := context.WithTimeout(ctx, 3*requestTimeout) // retention may have deleted the rest by now
		fetches := kafka.PollRecords(pollCtx, 1)
		cancel()
		for _, record := range fetches.Records() {
			if e.add(record); record.Offset >= last {
				return nil
			}
		}
		if err := fetches.Err(); err != nil {
			return err
		}
	}
}

func tenureExpiry(decision *kgo.Record) time.Time {
	for _, h := range decision.Headers {
		if ms, err := strconv.ParseInt(string(h.Value), 10, 32); h.Key == tenureHeader && err == nil {
			return decision.Timestamp.Add(time.Duration(ms) * time.Millisecond)
		}
	}
	return decision.Timestamp
}
