package report

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/phrase"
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

// addMissingSubscriptions adds the missing topics that members subscribe to. Only topics with no assigned partition are
// checked.
func (r *Report) addMissingSubscriptions(ctx context.Context, topics Topics) {
	if r.State != "Stable" {
		return
	}
	unread := map[string]bool{}
	for _, m := range r.Members {
		for _, topic := range m.Topics {
			unread[topic] = true
		}
	}
	for _, m := range r.Members {
		for _, t := range m.Partitions {
			delete(unread, t.Topic)
		}
	}
	if len(unread) == 0 || topics.RefreshTopics(ctx, slices.Collect(maps.Keys(unread))) != nil {
		return
	}
	for topic := range unread {
		if _, _, known := topics.Topics().Topic(topic); !known {
			r.MissingTopics = append(r.MissingTopics, topic)
		}
	}
}

// pruneMissing removes the topics that exist again, as shown by a known log end offset.
func (r *Report) pruneMissing() {
	if len(r.MissingTopics) == 0 {
		return
	}
	there := map[string]bool{}
	for _, o := range r.Offsets {
		there[o.Topic] = there[o.Topic] || o.End != nil
	}
	r.MissingTopics = slices.DeleteFunc(r.MissingTopics, func(topic string) bool { return there[topic] })
}

// missingSummary returns a sentence about the missing topics, or "" if there are none.
func (r *Report) missingSummary() string {
	switch names := phrase.ShortList(r.MissingTopics, ", "); len(r.MissingTopics) {
	case 0:
		return ""
	case 1:
		return fmt.Sprintf(" Your Kafka has no topic %s, or hides it from the sidecars.", names)
	default:
		return fmt.Sprintf(" Your Kafka lacks %d of its topics, or hides them from the sidecars: %s.", len(r.MissingTopics), names)
	}
}

func (r *Report) adviseOnMissing(add func(string, ...any)) {
	if len(r.MissingTopics) == 0 {
		return
	}
	first := r.MissingTopics[0]
	text := fmt.Sprintf("if %s is still needed, make the topic again; if it is there, grant the sidecars' user Describe and Read on it", first)
	if !slices.ContainsFunc(r.Offsets, func(o group.OffsetDescription) bool { return o.Topic == first && o.Offset >= 0 }) {
		text = fmt.Sprintf("see whether the consumers have the topic's name right (%s), and make it if they do; if it is there, grant the sidecars' user Describe and Read on it", first)
	}
	if len(r.MissingTopics) > 1 {
		text = fmt.Sprintf("make those of the topics again that are still needed (%s); if they are there, grant the sidecars' user Describe and Read on them", phrase.ShortList(r.MissingTopics, ", "))
	}
	if len(r.Members) == 0 {
		text += "; or if nobody needs the group any more, delete it: 'offset-sidecar groups delete " + phrase.ShellQuote(r.Group) + " --execute'"
	}
	add("%s", text)
}
