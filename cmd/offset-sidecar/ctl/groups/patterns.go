package groups

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/twmb/franz-go/pkg/kadm"
)

// The patterns in this file are the values of --group, in 'groups export' and 'groups import'.

func hasWildcard(pattern string) bool { return strings.ContainsAny(pattern, "*?") }

// matchesAny reports whether the patterns select a group. Without patterns, every group is selected.
func matchesAny(patterns []string, id string) bool {
	matches := func(pattern string) bool { return ownership.Matches(pattern, id) }
	return len(patterns) == 0 || slices.ContainsFunc(patterns, matches)
}

// unmatchedPatterns reports the patterns that match no group, each with a spelling suggestion or else with hint.
func unmatchedPatterns(patterns, groups []string, where, hint string) (reported offsets.Skipped) {
	for _, pattern := range patterns {
		if !slices.ContainsFunc(groups, func(name string) bool { return ownership.Matches(pattern, name) }) {
			reported.Add("--group "+phrase.ShellQuote(pattern),
				fmt.Errorf("%s has no matching group%s", where, cmp.Or(phrase.DidYouMean(pattern, groups), hint)))
		}
	}
	return reported
}

// listMatching lists the groups that match patterns, except for share groups, which have no committed offsets, and the
// sidecars' own. It adds to skips each pattern that matches nothing, and fails if none matches.
func listMatching(
	ctx context.Context, client *sidecars.Client, patterns []string, skips *offsets.Skipped,
) (kadm.ListedGroups, error) {
	listed, complete, err := listCandidates(ctx, client, patterns, skips)
	if err != nil {
		return nil, err
	}
	maps.DeleteFunc(listed, func(name string, g kadm.ListedGroup) bool {
		return g.ProtocolType == "share" || strings.HasPrefix(name, settings.InternalGroupPrefix)
	})

	// An incomplete listing cannot show that a pattern matches nothing.
	if complete {
		unmatched := unmatchedPatterns(patterns, listed.Groups(), client.Kafka.Label,
			"; a sidecar lists only groups that have been used through the sidecars")
		if len(patterns) > 0 && len(unmatched) == len(patterns) {
			return nil, unmatched.TotalFailure()
		}
		*skips = append(*skips, unmatched...)
	}

	maps.DeleteFunc(listed, func(name string, _ kadm.ListedGroup) bool { return !matchesAny(patterns, name) })
	return listed, nil
}

// listCandidates lists at least the groups that match patterns. Groups that are named in full need only their own
// brokers.
func listCandidates(
	ctx context.Context, client *sidecars.Client, patterns []string, skips *offsets.Skipped,
) (_ kadm.ListedGroups, complete bool, _ error) {
	if len(patterns) > 0 && !slices.ContainsFunc(patterns, hasWildcard) {
		listed, _, err := client.Kafka.FindGroups(ctx, patterns...)
		if err != nil || remote.ListsAll(listed, patterns) {
			return listed, true, err
		}
	}
	return allGroups(ctx, client, skips)
}
