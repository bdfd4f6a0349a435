package groups

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/twmb/franz-go/pkg/kadm"
)

// findGroup returns the listing of the named group, or an error if it does not exist.
func (k *kafkaClient) findGroup(ctx context.Context, name string) (kadm.ListedGroup, error) {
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

func (k *kafkaClient) unknownGroupError(ctx context.Context, id string) error {
	return remote.NoGroupError(fmt.Sprintf("%s has no group %s%s", k.Label, phrase.Group(id), k.suggestGroup(ctx, id)))
}

// suggestGroup returns a "did you mean" hint for a mistyped group, or "" if no name is similar.
func (k *kafkaClient) suggestGroup(ctx context.Context, typed string) string {
	listed, _, _ := k.FindGroups(ctx, typed)
	return phrase.DidYouMean(typed, listed.Groups())
}

// allGroups lists the applications' groups, and adds to missing those that it cannot list.
func (k *kafkaClient) allGroups(ctx context.Context, missing *skipped) (_ kadm.ListedGroups, complete bool, _ error) {
	listed, complete, err := k.Groups(ctx, missing.add)
	if err != nil {
		return nil, false, err
	}

	k.addUpstreamGroups(ctx, listed)
	maps.DeleteFunc(listed, func(id string, _ kadm.ListedGroup) bool {
		return strings.HasPrefix(id, settings.InternalGroupPrefix)
	})
	return listed, complete, nil
}

// addUpstreamGroups adds the groups that the sidecars know to be owned by the upstream cluster. A sidecar lists such a
// group only if a broker does, and has no way to say that one has failed. Reading the group will tell.
func (k *kafkaClient) addUpstreamGroups(ctx context.Context, listed kadm.ListedGroups) {
	if k.server != nil && k.server.kind != currentSidecar {
		return
	}

	var known report.List
	result, _ := k.requestView(ctx, api.ListView, api.CommandClientID)
	if result == nil || json.Unmarshal(result.Body, &known) != nil {
		return
	}

	for _, g := range known.Groups {
		_, isListed := listed[g.Group]
		if !isListed && g.Home == remote.OwnerUpstream && g.Reason != report.ReasonShare {
			listed[g.Group] = kadm.ListedGroup{Group: g.Group, Coordinator: remote.NoCoordinator}
		}
	}
}
