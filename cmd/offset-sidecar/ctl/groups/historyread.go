package groups

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsetslog"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/timeline"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
)

// historyReader reads the commits that 'groups history' shows.
type historyReader struct {
	invocation *subcommand.Invocation
	query      *historyQuery
	historyPeriod
	// Without --bootstrap, client is nil until Kafka's history is needed, because the client port may require a login.
	client *sidecars.Client
}

// readHistory returns the sidecars' history. If that does not cover the period, it adds Kafka's.
func readHistory(c *subcommand.Invocation, q *historyQuery, period historyPeriod) (*sourcedHistory, error) {
	ctx, stop := c.Interruptible()
	defer stop()
	reader := &historyReader{invocation: c, query: q, historyPeriod: period}
	defer reader.close()

	if c.IsSet("bootstrap") {
		client, err := sidecars.Connect(ctx, c, sidecars.AdminIfNamed)
		if err != nil {
			return nil, err
		}
		reader.client = client
	}

	local, err := reader.readSidecars(ctx)
	if err != nil && !q.fallsBackToKafka(err) {
		return nil, err
	}
	if local == nil {
		return reader.kafkaOnly(ctx, err)
	}

	// Later commits help to tell Kafka's copies from their originals, so they are dropped last.
	history, err := reader.complete(ctx, local)
	history.EndAt(period.until)
	return history, err
}

func (r *historyReader) close() {
	if r.client != nil {
		r.client.Close()
	}
}

// readSidecars returns the sidecars' history, or nil if Kafka's is the only one to read.
func (r *historyReader) readSidecars(ctx context.Context) (*lag.CommitHistory, error) {
	if r.client != nil {
		return sidecarHistory(ctx, r.client, r.query)
	}
	if r.query.source == sourceKafka {
		return nil, nil
	}
	return sidecars.AdminHistory(r.invocation, r.query.group)
}

// readKafka returns the selected part of Kafka's history. local is the sidecars' history, or nil.
func (r *historyReader) readKafka(ctx context.Context, local *lag.CommitHistory) (*lag.CommitHistory, error) {
	if r.client == nil {
		client, err := sidecars.ConnectByAdmin(ctx, r.invocation, sidecars.AdminIfNamed)
		if err != nil {
			return nil, err
		}
		r.client = client
	}

	history := &lag.CommitHistory{Group: r.query.group, Now: time.Now()}
	err := readKafkaHistory(ctx, r.invocation, r.client, r.query, local, func(log *offsetslog.Log) error {
		period, err := log.Between(ctx, r.since, r.until, r.query.selects)
		if err != nil {
			return err
		}
		history.Commits = period.Commits
		history.More = period.Omitted
		history.Earlier = period.Earlier
		return nil
	})
	return history, err
}

// kafkaOnly returns Kafka's history. localErr is why there is none from the sidecars, if they were asked.
func (r *historyReader) kafkaOnly(ctx context.Context, localErr error) (*sourcedHistory, error) {
	history, err := r.readKafka(ctx, nil)
	if err != nil {
		return nil, errors.Join(localErr, err)
	}

	// An empty history suggests a mistyped group, unless a filter explains it.
	if len(history.Commits) == 0 {
		if localErr != nil {
			return nil, localErr
		}
		if r.since.IsZero() && r.until.IsZero() && len(r.query.topics) == 0 {
			return nil, noKafkaHistoryError(ctx, r.client.Kafka, r.query.group)
		}
	}
	return &sourcedHistory{*history, sourceKafka}, nil
}

// complete returns the selected part of the sidecars' history, with Kafka's commits if it starts too late or has gaps.
// If Kafka's history cannot be read, it only warns.
func (r *historyReader) complete(ctx context.Context, local *lag.CommitHistory) (*sourcedHistory, error) {
	localStart := startOf(local)
	local.HideBackdated()
	local.Filter(r.since, r.query.topics...)
	local.SuggestUndos(remote.AddressArgs(r.invocation))

	// An import stands for commits that went directly to Kafka.
	hasImports := slices.ContainsFunc(local.Commits, func(c group.Commit) bool { return c.Imported })
	hasPeriod := !r.since.IsZero()
	hasGaps := local.Upstream || (hasPeriod && hasImports)
	startsTooLate := hasPeriod && localStart.After(r.since)
	isCovered := !hasGaps && !startsTooLate
	if r.query.source == sourceSidecars || (isCovered && !hasPeriod) {
		return &sourcedHistory{*local, sourceSidecars}, nil
	}
	if isCovered {
		return r.refine(ctx, local), ctx.Err()
	}

	kafka, err := r.readKafka(ctx, local)
	if err != nil && !errors.Is(err, errNotMirrored) {
		fmt.Fprintln(r.invocation.Stderr, "warning: Kafka may have more commits:", err)
	}

	kafkaHasCommits := err == nil && len(kafka.Commits) > 0
	if kafkaHasCommits && (hasGaps || startOf(kafka).Before(localStart)) {
		addMissingCommits(local, kafka)
		return &sourcedHistory{*local, sourceBoth}, nil
	}
	if kafkaHasCommits {
		return addThinnedCommits(local, kafka), nil
	}
	return &sourcedHistory{*local, sourceSidecars}, ctx.Err()
}

// refine adds the commits that the sidecars have thinned out, if a short search finds them in Kafka. The sidecars'
// history covers the period, so a failure needs no warning.
func (r *historyReader) refine(ctx context.Context, local *lag.CommitHistory) *sourcedHistory {
	ctx, cancel := context.WithTimeout(ctx, refineTimeout)
	defer cancel()

	kafka, err := r.readKafka(ctx, local)
	if err != nil {
		return &sourcedHistory{*local, sourceSidecars}
	}
	return addThinnedCommits(local, kafka)
}

// historyPosition is an offset in a partition.
type historyPosition struct {
	partition group.Partition
	offset    int64
}

// addThinnedCommits adds Kafka's commits of offsets that the sidecars' history lacks. Any others are copies.
func addThinnedCommits(local, kafka *lag.CommitHistory) *sourcedHistory {
	isKnown := map[historyPosition]bool{}
	for _, c := range slices.Concat(local.Commits, slices.Collect(maps.Values(local.Earlier))) {
		isKnown[historyPosition{c.TopicPartition(), c.Offset}] = true
	}

	byPartition := map[group.Partition][]group.Commit{}
	for _, c := range local.Commits {
		byPartition[c.TopicPartition()] = append(byPartition[c.TopicPartition()], c)
	}

	// Kafka was read later, so it may also have commits that are simply newer.
	kafka.Commits = slices.DeleteFunc(kafka.Commits, func(c group.Commit) bool {
		return isKnown[historyPosition{c.TopicPartition(), c.Offset}] || c.At.After(local.Now) ||
			isOutOfOrder(c, byPartition[c.TopicPartition()])
	})
	if len(kafka.Commits) == 0 {
		return &sourcedHistory{*local, sourceSidecars}
	}
	addMissingCommits(local, kafka)
	return &sourcedHistory{*local, sourceBoth}
}

// isOutOfOrder reports whether a copy's delay, or the broker's clock, would make it look like a rewind beside the
// sidecars' commits in its partition. Those are newest first.
func isOutOfOrder(copied group.Commit, local []group.Commit) bool {
	// The commits before this index are newer.
	i, _ := slices.BinarySearchFunc(local, copied.At, func(c group.Commit, at time.Time) int { return at.Compare(c.At) })

	isLate := i < len(local) && local[i].Offset > copied.Offset && withinCopyDelay(local[i].At, copied.At)
	isEarly := i > 0 && local[i-1].Offset < copied.Offset && withinCopyDelay(local[i-1].At, copied.At)
	return isLate || isEarly
}

// addMissingCommits adds Kafka's commits to the sidecars' history, except for its copies of theirs.
func addMissingCommits(local, kafka *lag.CommitHistory) {
	known := map[historyPosition][]time.Time{}
	for _, c := range local.Commits {
		at := historyPosition{c.TopicPartition(), c.Offset}
		known[at] = append(known[at], c.At)
	}

	for _, c := range kafka.Commits {
		isOriginal := func(at time.Time) bool { return withinCopyDelay(at, c.At) }
		if !slices.ContainsFunc(known[historyPosition{c.TopicPartition(), c.Offset}], isOriginal) {
			local.Commits = append(local.Commits, c)
		}
	}
	slices.SortStableFunc(local.Commits, func(a, b group.Commit) int { return b.At.Compare(a.At) })
	local.More += kafka.More

	for partition, c := range kafka.Earlier {
		if c.At.After(local.Earlier[partition].At) {
			local.Earlier[partition] = c
		}
	}
}

// startOf returns the time of a history's oldest commit, or else the present.
func startOf(history *lag.CommitHistory) time.Time {
	if n := len(history.Commits); n > 0 {
		return history.Commits[n-1].At
	}
	return history.Now
}

// withinCopyDelay reports whether a commit in Kafka, at the time copied, may be the mirror's copy of one that the
// sidecars received at the time original.
func withinCopyDelay(original, copied time.Time) bool {
	delay := copied.Sub(original)
	return delay >= -lag.ClockSkew && delay <= timeline.MaxCopyDelay+lag.ClockSkew
}
