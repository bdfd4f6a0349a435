package preflight

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/part"
	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

// holdInterval is how often HoldProduction checks.
const holdInterval = time.Second

// Stillness is the reason why production's group reads nothing.
type Stillness int

// The values of Stillness.
const (
	Unchecked Stillness = iota
	Paused              // by its sidecars
	Stopped             // it has no members
)

// Production is what the upstream cluster shows of the real group.
type Production struct {
	Stillness Stillness
	// HasSidecars is set if the group has a placeholder member or a pause.
	HasSidecars bool
	Committed   map[group.Partition]int64
}

// CheckProduction checks that the real group stands still at the end of a range file, as a backfill by key needs. If it
// does not, the error is a *part.Failure with the cause part.Unordered, and the result has what could be read.
func CheckProduction(ctx context.Context, k *remote.Kafka, file rangefile.File) (Production, error) {
	members, offsets, err := readGroup(ctx, k, file.Group)
	if errors.Is(err, kerr.GroupAuthorizationFailed) || errors.Is(err, kerr.TopicAuthorizationFailed) {
		return Production{}, part.Failuref(part.Unordered, "cannot check that production stands still: %v; "+
			"set --upstream-config to a login that may describe the group", err)
	}
	if err != nil {
		return Production{}, err
	}

	production, problem := judgeProduction(file.Ranges, members, offsets)
	if problem != "" {
		return production, part.Failuref(part.Unordered, "group %s %s", phrase.Group(file.Group), problem)
	}
	return production, nil
}

// readGroup reads the offsets last, because a member commits before it leaves.
func readGroup(ctx context.Context, k *remote.Kafka, id string) ([]remote.Member, []group.Offset, error) {
	members, err := k.Members(ctx, kadm.ListedGroup{Group: id})
	if err != nil {
		return nil, nil, err
	}
	offsets, err := lookup.FetchOffsets(ctx, k.Raw, id)
	if err != nil {
		return nil, nil, k.WrapErr("fetching offsets of group "+phrase.Group(id), err)
	}
	return members, offsets, nil
}

// judgeProduction interprets a group's upstream members and offsets. problem says why the group does not stand still at the
// end of the ranges, or is "".
func judgeProduction(ranges rangefile.Ranges, members []remote.Member, offsets []group.Offset) (p Production, problem string) {
	p.Committed = map[group.Partition]int64{}
	var control group.Control
	for _, o := range offsets {
		switch {
		case o.Offset >= 0:
			p.Committed[o.Partition] = o.Offset
		case o.Partition == group.PauseCopyPartition:
			// A copy that is empty or unreadable shows no pause.
			_ = json.Unmarshal([]byte(o.Metadata), &control)
		}
	}

	isPlaceholder := func(m remote.Member) bool { return len(remote.ClaimingClusters([]remote.Member{m})) > 0 }
	p.HasSidecars = len(control.Pauses) > 0 || slices.ContainsFunc(members, isPlaceholder)
	if direct := slices.DeleteFunc(slices.Clone(members), isPlaceholder); len(direct) > 0 {
		return p, fmt.Sprintf("has members (%s)", remote.FormatMembers(direct))
	}

	stillness := Paused
	for _, r := range ranges.Spans() {
		partition := group.Partition{Topic: r.Topic, Index: r.Partition}
		name := phrase.Partition(r.Topic, r.Partition)
		pause := control.Pauses.Of(partition)
		offset, hasOffset := p.Committed[partition]

		switch {
		case pause != nil && !pause.Until.IsZero():
			return p, fmt.Sprintf("has a time limit on its pause of %s, which ends at %s", name, phrase.TimeArg(pause.Until))
		case pause == nil && len(members) > 0:
			return p, "runs in its sidecars, and is not paused in " + name
		case !hasOffset:
			return p, fmt.Sprintf("has no offset in %s in Kafka, where the range file stops at %d", name, r.Stop)
		case offset != r.Stop:
			return p, fmt.Sprintf("is at offset %d of %s in Kafka, but the range file stops at %d", offset, name, r.Stop)
		case pause == nil:
			stillness = Stopped
		}
	}
	p.Stillness = stillness
	return p, ""
}

// HoldProduction returns nil once production has stood still for a wait, in which it can finish the records that it had
// when it was paused. An outage delays that by at most patience.
func HoldProduction(ctx context.Context, k *remote.Kafka, file rangefile.File, wait, patience time.Duration) error {
	until := time.Now().Add(wait)
	for {
		isLast := !time.Now().Before(until)
		_, err := CheckProduction(ctx, k, file)
		_, isFailure := errors.AsType[*part.Failure](err)
		if isFailure || (isLast && err == nil) || (err != nil && time.Since(until) > patience) {
			return err
		}

		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(holdInterval):
		}
	}
}
