package rangefile

import (
	"errors"
	"fmt"
	"math"
	"regexp"
	"strconv"
)

var argument = regexp.MustCompile(`^([^:]+):(\d+):(\d+)(?:-(\d+))?$`)

// ParseArgument reads a range on a command line: TOPIC:PARTITION:OFFSET, or TOPIC:PARTITION:FIRST-LAST.
func ParseArgument(text string) (Range, error) {
	malformed := errors.New("expected TOPIC:PARTITION:OFFSET or TOPIC:PARTITION:FIRST-LAST, as in orders:2:17")
	fields := argument.FindStringSubmatch(text)
	if fields == nil || !topicName.MatchString(fields[1]) {
		return Range{}, malformed
	}
	if fields[4] == "" {
		fields[4] = fields[3]
	}

	partition, partitionErr := strconv.ParseInt(fields[2], 10, 32)
	first, firstErr := strconv.ParseInt(fields[3], 10, 64)
	last, lastErr := strconv.ParseInt(fields[4], 10, 64)
	if errors.Join(partitionErr, firstErr, lastErr) != nil || last < first || last == math.MaxInt64 {
		return Range{}, malformed
	}
	return Range{Topic: fields[1], Partition: int32(partition), Start: first, Stop: last + 1}, nil
}

// Argument returns the range in the form that ParseArgument reads. It needs no quotes in a shell.
func (r Range) Argument() string {
	if r.Count() == 1 {
		return fmt.Sprintf("%s:%d:%d", r.Topic, r.Partition, r.Start)
	}
	return fmt.Sprintf("%s:%d:%d-%d", r.Topic, r.Partition, r.Start, r.Stop-1)
}
