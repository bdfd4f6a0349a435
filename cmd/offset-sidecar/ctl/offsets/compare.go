package offsets

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/twmb/franz-go/pkg/kadm"
	"golang.org/x/text/unicode/norm"
)

// compare adds what it takes to reach the positions with plain commits. Like Kafka, it refuses to change a group that has
// members.
func (plan *Plan) compare(ctx context.Context) error {
	k := plan.client.Kafka
	progress := plan.options.progress("groups compared")
	groups := ByGroup(plan.toCommit)
	names := slices.Sorted(maps.Keys(groups))
	listed, isConclusive, err := k.FindGroups(ctx, names...)
	if err != nil {
		return err
	}

	byFoldedName := map[string]string{}
	for name := range listed {
		byFoldedName[foldName(name)] = name
	}

	return EachGroup(ctx, names, &plan.Skipped, progress, func(name string) error {
		current, err := readCurrentGroup(ctx, k, name, listed, isConclusive)
		if err != nil {
			return err
		}

		if current.isNew() {
			if existing := byFoldedName[foldName(name)]; existing != "" {
				plan.Lookalikes = append(plan.Lookalikes, Lookalike{Group: name, Existing: existing})
			} else {
				plan.NewGroups = append(plan.NewGroups, name)
			}
		}

		hasChanges := plan.addGroup(groups[name], current)
		if hasChanges && current.hasMembers() {
			plan.Skipped.AddGroup(name, RefuseInUse(ctx, plan.client, name, current.members))
		}
		return nil
	})
}

// addGroup adds the wanted positions of one group. It reports whether it has added a change.
func (plan *Plan) addGroup(wanted []Position, current *currentGroup) (hasChanges bool) {
	for _, p := range wanted {
		switch {
		case p.Matches(current.committed):
			plan.addCorrect(p, current)
		case p.unavailableErr != nil:
			plan.Skipped.AddPartition(p, "%v", p.unavailableErr)
		default:
			plan.Changes = append(plan.Changes, Change{
				Position:  p,
				OldOffset: In(current.committed, p.Topic, p.Partition),
				IsBlocked: current.hasMembers(),
			})
			hasChanges = true
		}
	}
	return hasChanges
}

// addCorrect adds a position that the group already has.
func (plan *Plan) addCorrect(p Position, current *currentGroup) {
	plan.AlreadyCorrect++

	// Committing it again would create a group that does not exist, and be refused in one that has members.
	if !current.exists || current.hasMembers() {
		return
	}

	// The position may have no metadata, and the commit must not erase the group's.
	p.Metadata = current.committed[p.Topic][p.Partition].Metadata
	plan.recommits = append(plan.recommits, p)
}

// currentGroup is a group as it is before a change.
type currentGroup struct {
	exists  bool
	members []remote.Member
	// committed can have offsets even if the group does not exist: a sidecar then returns the upstream cluster's.
	committed kadm.OffsetResponses
}

func (g *currentGroup) hasMembers() bool { return len(g.members) > 0 }

func (g *currentGroup) isNew() bool { return !g.exists && len(g.committed) == 0 }

// readCurrentGroup reads a group's members and offsets. Unless the listing is conclusive, a broker has not responded,
// and an unlisted group may exist all the same.
func readCurrentGroup(
	ctx context.Context, k *remote.Kafka, name string, listed kadm.ListedGroups, isConclusive bool,
) (current *currentGroup, err error) {
	_, isListed := listed[name]
	isUncertain := !isListed && !isConclusive

	current = &currentGroup{exists: isListed}
	if isListed || isUncertain {
		current.members, err = k.CurrentMembers(ctx, name)
		if err != nil {
			return nil, err
		}
	}
	current.committed, err = k.CommittedOffsets(ctx, name)
	if err != nil {
		return nil, err
	}

	if isUncertain {
		current.exists = current.hasMembers() || len(current.committed) > 0
	}
	return current, nil
}

// Members returns a group's members, as a plan would find them.
func Members(ctx context.Context, k *remote.Kafka, id string) ([]remote.Member, error) {
	listed, isConclusive, err := k.FindGroups(ctx, id)
	if err != nil {
		return nil, err
	}
	current, err := readCurrentGroup(ctx, k, id, listed, isConclusive)
	if err != nil {
		return nil, err
	}
	return current.members, nil
}

// foldName normalizes case and Unicode composition, so that names that look alike compare equal.
func foldName(name string) string { return strings.ToLower(norm.NFC.String(name)) }
