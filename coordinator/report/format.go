package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

const timeOfDay = "15:04:05Z07:00"

func partitionName(o *group.OffsetDescription) string {
	return fmt.Sprintf("%s-%d", o.Topic, o.Partition)
}

// formatSince formats the time elapsed since then, as in "21 minutes".
func (r *Report) formatSince(then time.Time) string { return phrase.Duration(r.Now.Sub(then)) }

// formatDeadline formats a deadline as in "15:06:05Z (2 minutes from now)".
func (r *Report) formatDeadline(then time.Time) string {
	return fmt.Sprintf("%s (%s from now)", then.Format(timeOfDay), phrase.Duration(then.Sub(r.Now)))
}

// formatSessionLeft formats the time until a member's session expires.
func (r *Report) formatSessionLeft(m *group.MemberDescription) string {
	return phrase.Duration(millis(m.SessionTimeout) - r.Now.Sub(m.LastSeen))
}

// formatAssignment formats partitions as in "orders 0-3, payments 1 3".
func formatAssignment(all []group.TopicPartitions) string {
	var parts []string
	for _, t := range all {
		parts = append(parts, t.Topic+" "+formatRanges(t.Partitions))
	}
	return cmp.Or(strings.Join(parts, ", "), "no partitions")
}

func formatRanges(partitions []int32) string {
	sorted := slices.Sorted(slices.Values(partitions))
	var parts []string
	for i := 0; i < len(sorted); {
		j := i
		for j+1 < len(sorted) && sorted[j+1] == sorted[j]+1 {
			j++
		}
		if text := fmt.Sprint(sorted[i]); i == j {
			parts = append(parts, text)
		} else {
			parts = append(parts, fmt.Sprintf("%s-%d", text, sorted[j]))
		}
		i = j + 1
	}
	return strings.Join(parts, " ")
}

func millis(ms int32) time.Duration { return time.Duration(ms) * time.Millisecond }

func formatTimes(n int) string {
	if n == 1 {
		return "once"
	}
	return fmt.Sprintf("%d times", n)
}

// TargetName returns the name of what a pause or resume applies to: a partition, a topic or all topics.
func TargetName(topic string, partition int32) string {
	switch {
	case topic == "":
		return "all topics"
	case partition == group.AllPartitions:
		return "topic " + topic
	}
	return phrase.Partition(topic, partition)
}
