package backfill

import (
	"fmt"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
)

// missing has the offsets that no worker can process. They fail a backfill, but only after it has processed the rest.
type missing struct {
	ranges  rangefile.Ranges
	reasons []string
}

func (m *missing) add(ranges rangefile.Ranges, reason string) {
	m.ranges = m.ranges.Union(ranges)
	if !slices.Contains(m.reasons, reason) {
		m.reasons = append(m.reasons, reason)
	}
}

// err returns an error that lists all missing offsets, or nil if there are none.
func (m *missing) err() error {
	if len(m.ranges) == 0 {
		return nil
	}
	var list strings.Builder
	for _, r := range m.ranges {
		fmt.Fprintf(&list, "\n  %v", r)
	}
	return fmt.Errorf("%s\nMissing: %s that cannot be processed:%s",
		strings.Join(m.reasons, "\n"), offsets(m.ranges.Count()), &list)
}
