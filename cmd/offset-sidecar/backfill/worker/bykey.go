package worker

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/part"
	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/tuning"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/production"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
)

// groupWatch is how a part by key checks production.
type groupWatch struct {
	invocation *subcommand.Invocation
	condition  production.Condition
	sidecar    *production.Client // at --bootstrap, from the first check to the end of the process

	mutex      sync.Mutex
	subscribed []string // every topic that the copy has subscribed to, sorted
}

// noteTopics adds the topics of the copy's members. Those that match a KIP-848 pattern show only in the assignment.
func (w *groupWatch) noteTopics(described *group.Description) {
	topics := slices.Clone(w.topics())
	for _, member := range described.Members {
		topics = append(topics, member.Topics...)
		for _, assigned := range member.Partitions {
			topics = append(topics, assigned.Topic)
		}
	}
	slices.Sort(topics)

	w.mutex.Lock()
	defer w.mutex.Unlock()
	w.subscribed = slices.Compact(topics)
}

func (w *groupWatch) topics() []string {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	return w.subscribed
}

// chooseKeys makes the task a part of a backfill by key. Its ranges are those of --ranges, or else the whole file.
func (t *task) chooseKeys(c *subcommand.Invocation) error {
	t.Share = part.Share{Index: t.index, Parts: c.Int("parts")}
	if t.index < 0 || t.index >= t.Share.Parts {
		return c.UsageError(fmt.Sprintf("--index %d: must be at least 0, and below --parts (%d)", t.index, t.Share.Parts))
	}

	given := t.file
	if path := c.String("ranges"); path != "" {
		var err error
		if given, err = rangefile.Read(path); err != nil {
			return exit.UsageError(fmt.Errorf("--ranges: %w", err))
		}
	}
	t.Ranges = given.Ranges.Without(t.options.LeftOut)
	if len(t.Ranges) == 0 {
		return c.UsageError("the range file has no ranges")
	}

	// All parts must find the group at the same offsets, whenever they start.
	t.watch = &groupWatch{invocation: c, condition: production.Condition{
		Spans:         t.file.Ranges.Spans(),
		AssumesPaused: t.options.AssumePaused,
		MayBePrivate:  t.options.AssumePaused && len(t.command) == 0,
	}}
	return nil
}

// ExplainByKey returns a failure with the advice for a backfill by key, whose ranges must start where the group is.
func ExplainByKey(failure *part.Failure) *part.Failure {
	if len(failure.Missing) == 0 || failure.IsTopicGone {
		return failure
	}
	explained := *failure
	explained.Message = tuning.DescribeExpired(failure.Missing)
	return &explained
}

// explain is ExplainByKey for any error of any part.
func (t *task) explain(err error) error {
	if failure, isFailure := errors.AsType[*part.Failure](err); isFailure && t.IsByKey() {
		return ExplainByKey(failure)
	}
	return err
}

// preflightByKey finds where the logs start, and checks production.
func (t *task) preflightByKey(ctx context.Context, k *remote.Kafka) error {
	startOf, err := k.ListOffsets(ctx, remote.LogStart, t.Ranges.Topics()...)
	if err != nil {
		return err
	}
	t.LogStarts = map[group.Partition]int64{}
	for _, r := range t.Ranges.Spans() {
		start, err := startOf(r.Topic, r.Partition)
		if err != nil {
			return k.WrapErr("listing the offsets of "+phrase.Partition(r.Topic, r.Partition), err)
		}
		t.LogStarts[group.Partition{Topic: r.Topic, Index: r.Partition}] = start
	}
	return t.checkProduction(ctx, k)
}

// checkProduction returns an error unless production is stopped at the starts, or the part does not depend on that.
func (t *task) checkProduction(ctx context.Context, k *remote.Kafka) error {
	w := t.watch
	if w == nil {
		return nil
	}
	client, err := t.productionClient(ctx, k)
	if err != nil {
		return err
	}

	state, err := client.Verify(ctx, w.condition)
	if isInPod := len(t.command) == 0; err != nil && state != nil && isInPod {
		return part.Failuref(part.Unordered, "%v. A Job by key needs the group stopped at the starts of its file, "+
			"so write that after the stop. The Job has not moved the group. Delete it with --cascade=foreground before "+
			"any seek.\n%s", err, state.DescribeRepair(w.condition.Spans))
	}
	if err == nil && !w.condition.MayHideOffsets(state) {
		return client.StartEmptyLogs(ctx, state, w.topics(), t.file.Origin == rangefile.FromWholeBacklog)
	}
	return err
}

// productionClient returns the reader of the real group. k is connected to --upstream.
func (t *task) productionClient(ctx context.Context, k *remote.Kafka) (_ *production.Client, err error) {
	w := t.watch
	if w.invocation.String("bootstrap") == "" {
		return production.AtUpstream(k, t.config, t.Group), nil
	}
	if w.sidecar == nil {
		w.sidecar, err = production.Connect(ctx, w.invocation, t.config, t.Group)
	}
	return w.sidecar, err
}

// checkByKey is the end of 'worker check' by key. A pod starts its application after that, so it makes the first wait.
func (t *task) checkByKey(ctx context.Context, out io.Writer, k *remote.Kafka) error {
	fmt.Fprintf(out, "Part %d of %d has some keys of %v.\n", t.index, t.Share.Parts, t.Ranges)
	fmt.Fprintf(out, "Waiting for --final-wait (%v), in which production can finish the records that it has fetched.\n",
		t.options.FinalWait)

	client := production.AtUpstream(k, t.config, t.Group)
	err := client.Await(ctx, t.watch.condition, time.Now().Add(t.options.FinalWait), t.options.StallTimeout)
	if failure, isFailure := errors.AsType[*part.Failure](err); isFailure {
		return exitError(failure)
	}
	return err
}
