package report

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/health"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
)

// A partition is hot if it has a backlog of hotLagFactor times its topic's median lag, which has arrived hotRateFactor
// times as fast as the records of the group's other partitions. The rate tells it from a slow member and a rewind.
const (
	hotLagFactor  = 10
	hotRateFactor = 2
)

const suggestedWorkers = "8"

// hotPartitions returns the hot partitions, highest lag first.
func (r *Report) hotPartitions() (hot []*group.OffsetDescription) {
	if r.Activity == nil || r.Activity.Rates == nil {
		return nil
	}

	medians := r.medianLags()
	for i := range r.Offsets {
		o := &r.Offsets[i]
		status := health.StatusOf(o.Status)
		isConsumed := status != health.StatusPaused && status <= health.StatusBehind
		standsOut := totalLag(o) >= max(minBackfillRecords, hotLagFactor*medians[o.Topic])
		if !isConsumed || !standsOut || o.Behind == nil {
			continue
		}

		rate := arrivalRate(o)
		if rate > hotRateFactor*(r.Activity.Rates.Produced-rate)/float64(len(r.Offsets)-1) {
			hot = append(hot, o)
		}
	}
	slices.SortStableFunc(hot, func(a, b *group.OffsetDescription) int { return cmp.Compare(totalLag(b), totalLag(a)) })
	return hot
}

// medianLags returns the median lag of each topic's partitions. Of two in the middle, it takes the lower.
func (r *Report) medianLags() map[string]int64 {
	lags := map[string][]int64{}
	for i := range r.Offsets {
		o := &r.Offsets[i]
		lags[o.Topic] = append(lags[o.Topic], totalLag(o))
	}

	medians := map[string]int64{}
	for topic, all := range lags {
		slices.Sort(all)
		medians[topic] = all[(len(all)-1)/2]
	}
	return medians
}

// arrivalRate returns how many records a second a partition has received during the time that it is behind.
func arrivalRate(o *group.OffsetDescription) float64 {
	return float64(totalLag(o)) / max(1, secondsBehind(o))
}

// reportHotPartitions names the hot partitions. More consumers cannot split one, but a backfill by key can.
func (r *Report) reportHotPartitions(hot []*group.OffsetDescription, p *problems) {
	var names []string
	for _, o := range hot {
		names = append(names, partitionName(o))
	}
	verdict := names[0] + " is a hot partition: it receives far more records than the others, and has " +
		unreadRecords(hot...) + "."
	if len(hot) > 1 {
		verdict = phrase.ShortList(names, " and ") + " are hot partitions: they receive far more records than the " +
			"others, and have " + unreadRecords(hot...) + "."
	}

	typical := fmt.Sprintf("The median lag in %s is %s.", hot[0].Topic, phrase.Thousands(r.medianLags()[hot[0].Topic]))
	add := p.add(verdict, typical, r.ratesSummary(), "Only one member can read each partition.")
	if r.canBackfill() {
		r.adviseOnSplit(hot, add)
	}
	add("to keep the partition from falling behind again, have the producers spread their keys more evenly, " +
		"or process each record faster")
}

// canBackfill reports false for the applications that are known not to work as the copies of a backfill.
func (r *Report) canBackfill() bool {
	return r.Reason != ReasonTransactions && r.ProtocolType == "consumer" &&
		!quirks.FrameworkWithAssignor(r.Protocol).ChecksAssignment
}

// adviseOnSplit adds the steps of a backfill by key.
func (r *Report) adviseOnSplit(hot []*group.OffsetDescription, add adviceFunc) {
	const isSafe = "if only each key's records must stay in order, and a record may be processed twice, "
	const split = "split the partition by key among several copies of the application, which cannot split one hot key"
	partitions := topicFlags(hot)

	backfill := r.Address.Backfill
	if backfill.Args == nil {
		backfill = phrase.NewCommand("backfill").WithPlaceholder("--upstream", brokerAddress)
	}
	backfill = backfill.With("--group", r.Group).With(partitions...).With("--by-key", "--workers", suggestedWorkers)
	application := phrase.NewPlaceholder("COMMAND", "the command that starts the application, without the quotes")

	if !r.canPausePartition() {
		add(isSafe + "stop the consumers")
		add(split).with(backfill.With("--execute").WithPlaceholder("--", application))
		add("start the consumers again")
		return
	}

	control := func(subcommand string) phrase.Command {
		return r.Address.Groups(subcommand).With(partitions...).With("--execute").ForGroups(r.Group)
	}
	add(isSafe + "pause the partition").with(control("pause"))
	add("once its consumer has finished the records that it had fetched, " + split).
		with(backfill.With("--assume-paused", "--execute").WithPlaceholder("--", application))
	add("resume the partition").with(control("resume"))
}
