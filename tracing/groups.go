package tracing

import (
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/offset-sidecar/offset-sidecar/health"
)

// flushBytes is how much output is buffered between writes.
const flushBytes = 64 << 10

// ExportGroups sets the source of the group metrics, which are exported while this sidecar is active. latest may return
// nil, and must be safe for concurrent use.
func (m *Metrics) ExportGroups(latest func() *health.Groups) {
	if m != nil {
		m.groups.Store(&latest)
	}
}

// latestGroups returns the groups to export, or nil.
func (m *Metrics) latestGroups() *health.Groups {
	if m.Value(Active) == 0 || m.groups.Load() == nil {
		return nil
	}
	return (*m.groups.Load())()
}

// row is what one sample describes. Fields that do not apply at its level are unset.
type row struct {
	cluster           string
	groups            *health.Groups
	group             *health.Group
	topic             *health.GroupTopic
	partition         *health.GroupPartition
	log               *health.TopicLog
	logPartitionIndex int // index into log.Partitions
}

// visitRows calls yield for each row at level l. The row is reused between calls.
func visitRows(g *health.Groups, l level, cluster string, yield func(*row)) {
	r := row{cluster: cluster, groups: g}
	switch l {
	case perCluster:
		yield(&r)
	case perTopicLog, perLogPartition:
		for i := range g.Logs {
			r.log = &g.Logs[i]
			if l == perTopicLog {
				yield(&r)
				continue
			}
			for r.logPartitionIndex = range r.log.Partitions {
				yield(&r)
			}
		}
	default:
		for i := range g.Groups {
			if g.Many {
				return
			}
			r.group = &g.Groups[i]
			r.visitGroup(l, yield)
		}
	}
}

// visitGroup calls yield for each row at level l within r.group.
func (r *row) visitGroup(l level, yield func(*row)) {
	if l == perGroup {
		yield(r)
		return
	}
	for i := range r.group.Topics {
		r.topic = &r.group.Topics[i]
		if l == perTopic {
			yield(r)
			continue
		}
		for j := range r.topic.Partitions {
			r.partition = &r.topic.Partitions[j]
			yield(r)
		}
	}
}

// writeGroups renders the group metrics, including the given families, in the Prometheus text format. It formats them
// directly because the client libraries take several microseconds per line, and there may be 100,000 lines.
func writeGroups(w io.Writer, g *health.Groups, cluster string, families []string) (err error) {
	if g == nil {
		return nil
	}
	out := make([]byte, 0, flushBytes+4096)
	for i := range groupSeries {
		s := &groupSeries[i]
		if s.family != "" && !slices.Contains(families, s.family) {
			continue
		}
		out = append(append(append(append(out, "# HELP "...), s.name...), ' '), s.help...)
		typeName := map[kind]string{counter: " counter\n", gauge: " gauge\n"}[kindOf(s.name)]
		out = append(append(append(out, "\n# TYPE "...), s.name...), typeName...)
		visitRows(g, s.level, cluster, func(r *row) {
			v := s.value(r)
			if math.IsNaN(v) || err != nil {
				return
			}
			out = append(out, s.name...)
			separator := byte('{')
			for _, l := range s.labels {
				out = append(append(append(out, separator), l.name...), '=', '"')
				if l.text != nil {
					out = appendLabelValue(out, l.text(r))
				} else {
					out = strconv.AppendInt(out, l.number(r), 10)
				}
				out, separator = append(out, '"'), ','
			}
			out = append(appendValue(append(out, '}', ' '), v), '\n')
			if len(out) >= flushBytes {
				_, err = w.Write(out)
				out = out[:0]
			}
		})
	}
	if err == nil {
		_, err = w.Write(out)
	}
	return err
}

// appendValue appends an integer in full, and any other value with three decimals.
func appendValue(dst []byte, v float64) []byte {
	if v == math.Trunc(v) && math.Abs(v) < 1<<63 {
		return strconv.AppendInt(dst, int64(v), 10)
	}
	return strconv.AppendFloat(dst, v, 'f', 3, 64)
}

// appendLabelValue appends an escaped label value. Group ids need not be UTF-8, and one invalid value would fail the
// whole scrape.
func appendLabelValue(dst []byte, s string) []byte {
	for i := range len(s) {
		if c := s[i]; c == '"' || c == '\\' || c == '\n' || c >= utf8.RuneSelf {
			return append(dst, labelEscaper.Replace(sanitizeUTF8(s))...)
		}
	}
	return append(dst, s...)
}

var labelEscaper = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`)
