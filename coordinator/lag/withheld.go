package lag

import (
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// Seeking returns the partitions that a seek withholds from the members, so that their offsets cannot advance.
func Seeking(seeks []group.Seek) (all map[TopicPartition]bool) {
	for i := range seeks {
		if seek := &seeks[i]; seek.Phase == group.Withheld {
			if all == nil {
				all = map[TopicPartition]bool{}
			}
			all[TopicPartition{seek.Topic, seek.Partition}] = true
		}
	}
	return all
}

// PausesUnknownTopic reports whether a pause covers none of the topics that a group is known to consume. A paused topic
// is not assigned, so it is unknown unless it has an offset.
func PausesUnknownTopic(pauses group.Pauses, known []string) bool {
	return slices.ContainsFunc(pauses, func(pause group.Pause) bool {
		namesOtherTopic := pause.Topic != "" && !slices.Contains(known, pause.Topic)
		coversNoneKnown := len(known) == 0 || namesOtherTopic
		return coversNoneKnown && !pause.Resumed
	})
}
