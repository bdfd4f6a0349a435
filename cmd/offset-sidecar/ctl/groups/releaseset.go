package groups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/timeline"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// foundReleases is the releases that --release names, each once, in the order in which they first joined.
type foundReleases []*foundRelease

func (all foundReleases) String() string {
	var names []string
	for _, r := range all {
		names = append(names, r.String())
	}
	return strings.Join(names, " or ")
}

func (all foundReleases) has(r *lag.Release) bool {
	return slices.ContainsFunc(all, func(found *foundRelease) bool { return found.ReleaseID == r.ReleaseID })
}

// firstIncomplete returns the first release of which the sidecars cannot know all records, or nil.
func (all foundReleases) firstIncomplete() *foundRelease {
	if i := slices.IndexFunc(all, func(r *foundRelease) bool { return !r.Complete }); i >= 0 {
		return all[i]
	}
	return nil
}

// skipsIn returns the records in the ranges that an operator has skipped since the first release joined.
func (all foundReleases) skipsIn(ranges rangefile.Ranges) []timeline.Skip {
	return all[0].skipsIn(ranges)
}

// findReleases reads the releases that --release names.
func (q *rangeQuery) findReleases(ctx context.Context) (all foundReleases, err error) {
	history, err := sidecarHistory(ctx, q.client, &q.historyQuery)
	if errors.As(err, new(remote.NoGroupError)) {
		return nil, fmt.Errorf("%w\n%s", err, unseenReleaseHint)
	}
	if err != nil {
		return nil, err
	}
	if history == nil {
		return nil, fmt.Errorf("%w\n%s", q.client.NeedsSidecarError("--release"), unseenReleaseHint)
	}

	for _, name := range *q.invocation.Generic("release").(*subcommand.Values) {
		r, err := q.findRelease(history, name)
		if err != nil {
			return nil, err
		}
		if !all.has(&r.Release) {
			all = append(all, r)
		}
	}
	slices.SortStableFunc(all, func(a, b *foundRelease) int { return a.Joined.Compare(b.Joined) })
	return all, nil
}

// rangesOfAll returns the records of all the releases.
func (q *rangeQuery) rangesOfAll(ctx context.Context, all foundReleases) (*rangeResult, error) {
	result := &rangeResult{}
	for _, r := range all {
		q.Window = timeline.Window{From: r.Joined, To: r.lastSeen(&r.Release)}
		one, err := q.rangesOf(ctx, r)
		if err != nil {
			return nil, err
		}
		result.ranges = result.ranges.Union(one.ranges)
		result.unknown = append(result.unknown, one.unknown...)
		result.lost = append(result.lost, one.lost...)
		result.unknownParts = append(result.unknownParts, one.unknownParts...)
		result.warnings = append(result.warnings, one.warnings...)

		if r.Complete && !r.RecordedSince.IsZero() && !r.MayHaveRunUnrecorded() {
			result.warnings.Add(r.String(), errors.New(admin.DescribeRecordingStart(&r.Release)))
		}
	}
	return result, nil
}

// lastSeen returns when a release of the same history left, or the present if it still has members.
func (r *foundRelease) lastSeen(other *lag.Release) time.Time {
	return cmp.Or(other.Left, r.history.Now)
}

// unrecorded lists the releases that may have run before the sidecars began to record releases.
func (all foundReleases) unrecorded() (doubts offsets.Skipped) {
	for _, r := range all {
		if r.Complete && r.MayHaveRunUnrecorded() {
			doubts.Add(r.String(), fmt.Errorf("%s. If it was first deployed after that time, nothing is missing.\n%s",
				admin.DescribeRecordingStart(&r.Release), unseenReleaseHint))
		}
	}
	return doubts
}

// printConcurrent names the other releases that ran at the same time. Client ids can give one version several names.
func (q *rangeQuery) printConcurrent(all foundReleases) {
	var flags []string
	for _, other := range slices.Backward(all[0].history.Releases) {
		overlaps := func(r *foundRelease) bool {
			return other.Joined.Before(r.lastSeen(&r.Release)) && r.Joined.Before(r.lastSeen(&other))
		}
		if !all.has(&other) && slices.ContainsFunc(all, overlaps) {
			flags = append(flags, "--release "+phrase.ShellQuote(other.Name))
		}
	}

	if len(flags) > 0 {
		phrase.Fprintf(q.invocation.Stderr, "Other releases ran at the same time. If any of them is the same version "+
			"under another name, add it: %s\n", strings.Join(flags, ", "))
	}
}
