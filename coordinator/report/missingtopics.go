package report

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// addMissing adds the missing topics in which the group has committed offsets.
func (r *Report) addMissing(missing map[string]bool) {
	for _, o := range r.Offsets {
		if o.Offset >= 0 && missing[o.Topic] {
			r.MissingTopics = append(r.MissingTopics, o.Topic)
		}
	}
	slices.Sort(r.MissingTopics)
	r.MissingTopics = slices.Compact(r.MissingTopics)
}

// addMissingSubscriptions adds the missing topics that members subscribe to. It looks up only those that are not
// cached or have no assigned partition.
func (r *Report) addMissingSubscriptions(ctx context.Context, topics Topics) {
	if r.State != "Stable" {
		return
	}
	isKnown := func(topic string) bool {
		_, _, known := topics.Topics().Topic(topic)
		return known
	}
	toLookUp := map[string]bool{}
	for _, m := range r.Members {
		for _, topic := range m.Topics {
			toLookUp[topic] = true
		}
	}
	for _, m := range r.Members {
		for _, t := range m.Partitions {
			if isKnown(t.Topic) {
				delete(toLookUp, t.Topic)
			}
		}
	}
	names := slices.Collect(maps.Keys(toLookUp))
	if len(names) > 0 && topics.RefreshTopics(ctx, names) == nil {
		r.MissingTopics = append(r.MissingTopics, slices.DeleteFunc(names, isKnown)...)
	}
}

// pruneMissing removes the topics that exist again, as shown by a known log end offset.
func (r *Report) pruneMissing() {
	if len(r.MissingTopics) == 0 {
		return
	}
	exists := map[string]bool{}
	for _, o := range r.Offsets {
		exists[o.Topic] = exists[o.Topic] || o.End != nil
	}
	r.MissingTopics = slices.DeleteFunc(r.MissingTopics, func(topic string) bool { return exists[topic] })
}

// checkMissingTopics reports the missing topics.
func (r *Report) checkMissingTopics(p *problems) {
	switch names := phrase.ShortList(r.MissingTopics, ", "); len(r.MissingTopics) {
	case 0:
	case 1:
		r.adviseOnMissing(p.add("Topic " + names + " does not exist upstream, or ACLs hide it from the sidecars."))
	default:
		r.adviseOnMissing(p.add(fmt.Sprintf("%d of the group's topics do not exist upstream, or ACLs hide them from "+
			"the sidecars: %s.", len(r.MissingTopics), names)))
	}
}

func (r *Report) adviseOnMissing(add adviceFunc) {
	const grant = "grant the sidecars' user the Describe and Read ACLs on "
	first := r.MissingTopics[0]
	text := "recreate topic " + first + " if it is still needed; if it exists, " + grant + "it"
	committedInFirst := func(o group.OffsetDescription) bool { return o.Topic == first && o.Offset >= 0 }
	if !slices.ContainsFunc(r.Offsets, committedInFirst) {
		text = "check the topic name in the consumers' subscription (" + first + "), and create the topic if the " +
			"name is correct; if it exists, " + grant + "it"
	}
	if len(r.MissingTopics) > 1 {
		text = "create the missing topics (" + phrase.ShortList(r.MissingTopics, ", ") + ") if they are still " +
			"needed; if they exist, " + grant + "them"
	}
	if len(r.Members) > 0 {
		add("%s", text)
		return
	}
	add("%s; if the group is no longer needed, delete it", text).with(r.Address.Groups("delete").ForGroups(r.Group))
}
