package groups

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/twmb/franz-go/pkg/kadm"
)

// findGroup returns the listing of the named group, or an error if it does not exist.
func findGroup(ctx context.Context, k *remote.Kafka, name string) (kadm.ListedGroup, error) {
	all, conclusive, err := k.FindGroups(ctx, name)
	if err != nil {
		return kadm.ListedGroup{}, err
	}
	found, exists := all[name]
	found.Group = name

	// A broker that has not responded to the listing may have the group, so its coordinator is asked.
	if !exists && !conclusive {
		described, err := lookup.Describe(ctx, k.Raw, name)
		if err != nil {
			return found, k.DescribeError(name, err)
		}
		exists = described.Type != api.NoGroup
	}

	if !exists {
		return found, fmt.Errorf("%s has no group %s%s A sidecar lists only groups that have been used through the "+
			"sidecars; for other groups, set --bootstrap to the upstream cluster",
			k.Label, phrase.Group(name), cmp.Or(phrase.DidYouMean(name, all.Groups()), "."))
	}
	return found, nil
}

func unknownGroupError(ctx context.Context, k *remote.Kafka, id string) error {
	return remote.NoGroupError(fmt.Sprintf("%s has no group %s%s", k.Label, phrase.Group(id), suggestGroup(ctx, k, id)))
}

// suggestGroup returns a "did you mean" hint for a mistyped group, or "" if no name is similar.
func suggestGroup(ctx context.Context, k *remote.Kafka, typed string) string {
	listed, _, _ := k.FindGroups(ctx, typed)
	return phrase.DidYouMean(typed, listed.Groups())
}

// allGroups lists the applications' groups, and adds to missing those that it cannot list.
func allGroups(
	ctx context.Context, client *sidecars.Client, missing *offsets.Skipped,
) (_ kadm.ListedGroups, complete bool, _ error) {
	listed, complete, err := client.Kafka.Groups(ctx, missing.Add)
	if err != nil {
		return nil, false, err
	}

	addUpstreamGroups(ctx, client, listed)
	maps.DeleteFunc(listed, func(id string, _ kadm.ListedGroup) bool {
		return strings.HasPrefix(id, settings.InternalGroupPrefix)
	})
	return listed, complete, nil
}

// addUpstreamGroups adds the groups that the sidecars know to be owned by the upstream cluster. A sidecar lists such a
// group only if a broker does, and has no way to say that one has failed. Reading the group will tell.
func addUpstreamGroups(ctx context.Context, client *sidecars.Client, listed kadm.ListedGroups) {
	for _, g := range client.KnownGroups(ctx) {
		_, isListed := listed[g.Group]
		if !isListed && g.Home == sidecars.OwnerUpstream && g.Reason != report.ReasonShare {
			listed[g.Group] = kadm.ListedGroup{Group: g.Group, Coordinator: remote.NoCoordinator}
		}
	}
}
