package lag

import (
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/health"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// MaxReportedGroups is the number of groups, first by name, whose lag is always kept. It also limits a list of groups.
const MaxReportedGroups = 10_000

// maxMetricGroups is the number of group and topic pairs that get their own series even if MaxPartitions is lower.
// Beyond both limits, groups are only counted.
const maxMetricGroups = 10_000

// abandonedAfter is the time without members or commits before a randomly named group is hidden.
const abandonedAfter = 10 * time.Minute

// randomName matches the UUID that applications put in the names of single-use groups.
var randomName = regexp.MustCompile(`[0-9a-fA-F]{8}-([0-9a-fA-F]{4}-){3}[0-9a-fA-F]{12}`)

// isAbandoned reports whether a group has a random name and is no longer used. Each such group would otherwise keep its
// series forever.
func isAbandoned(o *group.Overview, now time.Time) bool {
	if len(o.Members) > 0 || !randomName.MatchString(o.ID) {
		return false
	}

	last := int64(0)
	for i := range o.Offsets {
		if o.Offsets[i].Committed == 0 {
			// The time is unknown, so it may be recent.
			return false
		}
		last = max(last, o.Offsets[i].Committed)
	}
	return now.Sub(time.UnixMilli(last)) >= abandonedAfter
}

// overflow identifies the cardinality limit that the metrics exceed.
type overflow uint8

const (
	noOverflow overflow = iota
	tooManyPartitions
	tooManyGroups
)

var overflowMessages = [...]string{
	noOverflow:        "exporting per-partition group metrics again",
	tooManyPartitions: "too many partitions for per-partition metrics; exporting totals per group and topic",
	tooManyGroups:     "too many groups and topics for per-group metrics; exporting only the group count",
}

func (s *scan) maxTopicSeries() int { return max(maxMetricGroups, s.config.MaxPartitions) }

// limitCardinality drops series if there are too many, starting with the per-partition ones.
func (s *scan) limitCardinality() {
	level := s.overflow()
	if level != s.loggedOverflow {
		s.logOverflow(level)
	}
	if level == noOverflow {
		s.metrics.Set(tracing.GroupPartitionsHidden, 0)
		return
	}

	s.metrics.Set(tracing.GroupPartitionsHidden, int64(s.partitionSeries))
	for i := range s.groups.Groups {
		for j := range s.groups.Groups[i].Topics {
			s.groups.Groups[i].Topics[j].Partitions = nil
		}
	}
	for i := range s.groups.Logs {
		s.groups.Logs[i].Partitions = nil
	}

	if level == tooManyGroups {
		s.truncate()
		s.groups.Many = true
		s.omittedGroups = s.localGroups
	}
}

func (s *scan) overflow() overflow {
	partitionLimit := s.config.MaxPartitions
	topicLimit := s.maxTopicSeries()

	// Series return only well below the limit, so that they do not come and go with each scan.
	if s.loggedOverflow != noOverflow {
		partitionLimit -= partitionLimit / 10
		topicLimit -= topicLimit / 10
	}

	switch {
	case s.topicSeries > topicLimit:
		return tooManyGroups
	case s.partitionSeries > partitionLimit:
		return tooManyPartitions
	}
	return noOverflow
}

func (s *scan) logOverflow(level overflow) {
	fields := []any{"partitions", s.partitionSeries, "groups_and_topics", s.topicSeries,
		"limit", s.config.MaxPartitions, "groups", s.localGroups}
	if level != noOverflow {
		fields = append(fields, "hint", "raise --metrics-max-partitions")
	}
	s.logger.Warn(overflowMessages[level], fields...)
	s.loggedOverflow = level
}

// truncate keeps only the first MaxReportedGroups groups by name, which reports need.
func (s *scan) truncate() {
	all := s.groups.Groups
	slices.SortFunc(all, compareNames)
	s.groups.Groups = slices.Delete(all, min(len(all), MaxReportedGroups), len(all))
}

func compareNames(a, b health.Group) int { return strings.Compare(a.Name, b.Name) }
