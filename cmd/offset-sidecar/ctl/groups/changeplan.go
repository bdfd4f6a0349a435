package groups

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/twmb/franz-go/pkg/kadm"
	"golang.org/x/text/unicode/norm"
)

// changePlan is the result of comparing the wanted positions with the committed offsets.
type changePlan struct {
	// changes has the positions that differ, sorted by group. It includes the blocked ones.
	changes []offsets.Change
	// alreadyCorrect counts the positions that do not differ.
	alreadyCorrect int
	// recommits has those of them that are in existing groups without members. See [recommit].
	recommits []offsets.Position
	// newGroups has the groups that would be created, in order.
	newGroups []string
	// lookalikes has the other new groups, whose names look like those of existing ones.
	lookalikes []string
}

// planChanges returns what it takes to reach the wanted positions. Like Kafka, it refuses to change a group that has
// members.
func planChanges(
	ctx context.Context, c *subcommand.Invocation, client *sidecars.Client, wanted []offsets.Position, skips *offsets.Skipped,
) (*changePlan, error) {
	progress := c.Progress("groups compared")
	groups := offsets.ByGroup(wanted)
	names := slices.Sorted(maps.Keys(groups))
	listed, isConclusive, err := client.Kafka.FindGroups(ctx, names...)
	if err != nil {
		return nil, err
	}

	byFoldedName := map[string]string{}
	for name := range listed {
		byFoldedName[foldName(name)] = name
	}

	plan := &changePlan{}
	err = offsets.EachGroup(ctx, names, skips, progress, func(name string) error {
		current, err := readCurrentGroup(ctx, client.Kafka, name, listed, isConclusive)
		if err != nil {
			return err
		}

		if current.isNew() {
			if lookalike := byFoldedName[foldName(name)]; lookalike != "" {
				c.Warnf("new group %s differs from existing group %s "+
					"only in case or Unicode form\n", name, lookalike)
				plan.lookalikes = append(plan.lookalikes, name)
			} else {
				plan.newGroups = append(plan.newGroups, name)
			}
		}

		hasChanges := plan.addGroup(groups[name], current, skips)
		if hasChanges && current.hasMembers() {
			hint := liveHint(ctx, c, client, groups[name][0])
			skips.AddGroup(name, inUseError(ctx, c, client, name, current.members, hint))
		}
		return nil
	})
	return plan, err
}

// AddGroup adds the wanted positions of one group. It reports whether it has added a change.
func (plan *changePlan) addGroup(wanted []offsets.Position, current *currentGroup, skips *offsets.Skipped) (hasChanges bool) {
	for _, p := range wanted {
		switch {
		case p.Matches(current.committed):
			plan.addCorrect(p, current)
		case p.UnavailableErr != nil:
			skips.AddPartition(p, "%v", p.UnavailableErr)
		default:
			plan.changes = append(plan.changes, offsets.Change{
				Position:  p,
				OldOffset: offsets.In(current.committed, p.Topic, p.Partition),
				IsBlocked: current.hasMembers(),
			})
			hasChanges = true
		}
	}
	return hasChanges
}

// addCorrect adds a position that the group already has.
func (plan *changePlan) addCorrect(p offsets.Position, current *currentGroup) {
	plan.alreadyCorrect++

	// Committing it again would create a group that does not exist, and be refused in one that has members.
	if !current.exists || current.hasMembers() {
		return
	}

	// The position may have no metadata, and the commit must not erase the group's.
	p.Metadata = current.committed[p.Topic][p.Partition].Metadata
	plan.recommits = append(plan.recommits, p)
}

// unblocked returns the changes that can be committed.
func (plan *changePlan) unblocked() []offsets.Change {
	return slices.DeleteFunc(slices.Clone(plan.changes), func(c offsets.Change) bool { return c.IsBlocked })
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

// foldName normalizes case and Unicode composition, so that names that look alike compare equal.
func foldName(name string) string { return strings.ToLower(norm.NFC.String(name)) }
