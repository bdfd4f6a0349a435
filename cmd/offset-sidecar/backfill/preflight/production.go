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

// CheckProduction checks that the real group stands still at the end of a range file, as a backfill by key needs. If it
// does not, the error is a *part.Failure with the cause part.Unordered.
func CheckProduction(ctx context.Context, k *remote.Kafka, file rangefile.File) (Stillness, error) {
	// The offsets are read last, because a member commits before it leaves.
	members, err := k.Members(ctx, kadm.ListedGroup{Group: file.Group})
	var offsets []group.Offset
	if err == nil {
		offsets, err = lookup.FetchOffsets(ctx, k.Raw, file.Group)
		if err != nil {
			err = k.WrapErr("fetching offsets of group "+phrase.Group(file.Group), err)
		}
	}
	if errors.Is(err, kerr.GroupAuthorizationFailed) || errors.Is(err, kerr.TopicAuthorizationFailed) {
		return Unchecked, part.Failuref(part.Unordered, "cannot check that production stands still: %v; "+
			"set --upstream-config to a login that may describe the group", err)
	}
	if err != nil {
		return Unchecked, err
	}

	stillness, problem := judgeProduction(file, members, offsets)
	if problem != "" {
		return Unchecked, part.Failuref(part.Unordered, "group %s %s", phrase.Group(file.Group), problem)
	}
	return stillness, nil
}

// judgeProduction returns why a group with these upstream members and offsets stands still, or else what is wrong with it.
func judgeProduction(file rangefile.File, members []remote.Member, offsets []group.Offset) (_ Stillness, problem string) {
	isPlaceholder := func(m remote.Member) bool { return len(remote.ClaimingClusters([]remote.Member{m})) > 0 }
	if direct := slices.DeleteFunc(slices.Clone(members), isPlaceholder); len(direct) > 0 {
		return Unchecked, fmt.Sprintf("has members (%s), and only stands still while they are stopped",
			remote.FormatMembers(direct))
	}

	committed := map[group.Partition]int64{}
	var control group.Control
	for _, o := range offsets {
		switch {
		case o.Offset >= 0:
			committed[o.Partition] = o.Offset
		case o.Partition == group.PauseCopyPartition:
			// A copy that is empty or unreadable shows no pause.
			_ = json.Unmarshal([]byte(o.Metadata), &control)
		}
	}

	stillness := Paused
	for _, r := range file.Ranges.Spans() {
		partition := group.Partition{Topic: r.Topic, Index: r.Partition}
		name := phrase.Partition(r.Topic, r.Partition)
		pause := control.Pauses.Of(partition)
		offset, hasOffset := committed[partition]

		switch {
		case pause != nil && !pause.Until.IsZero():
			return Unchecked, fmt.Sprintf("is paused in %s only until %s, and not without a time limit",
				name, phrase.TimeArg(pause.Until))
		case pause == nil && len(members) > 0:
			return Unchecked, "runs in its sidecars, and is not paused in " + name
		case !hasOffset:
			return Unchecked, fmt.Sprintf("has no offset in %s in Kafka, where the range file stops at %d", name, r.Stop)
		case offset != r.Stop:
			return Unchecked, fmt.Sprintf("is at offset %d of %s in Kafka, but the range file stops at %d",
				offset, name, r.Stop)
		case pause == nil:
			stillness = Stopped
		}
	}
	return stillness, ""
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
