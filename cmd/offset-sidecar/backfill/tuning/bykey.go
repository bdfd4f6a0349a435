package tuning

import (
	"fmt"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
)

// KeyCautions names the applications that must not use --by-key, and what production must do. A dry run prints it.
const KeyCautions = `Do not use --by-key for an application that:
  - ignores offsets below the highest that it has stored. It would lose most records in silence, with exit code 0.
  - has state, an order or files that span the keys of a partition, as a sink that names files by offset does.
  - keeps its own position, for example in its database. A worker detects that, except in a range that
    starts at the oldest record.
If production commits records as it queues them, it must drain that queue before it is stopped.`

// DescribeDisorder returns what a split by offset does to the order of records.
func (o Options) DescribeDisorder() string {
	if o.AnyOrder {
		return "Order is given up: an old record can be processed after a newer one with the same key, and some are repeated."
	}
	return "Order is given up, and some records are repeated. Without --any-order, a record with a key stops the backfill."
}

// DescribeGaps returns a warning if ranges leave out some offsets of their spans, or "".
func DescribeGaps(spans, ranges rangefile.Ranges) string {
	gaps := spans.Subtract(ranges)
	if len(gaps) == 0 {
		return ""
	}
	return fmt.Sprintf("This leaves out %v, so the keys of those records may end with a stale value.", gaps)
}

// DescribeExpired returns why a backfill by key cannot process some ranges, and the flags that leave them out.
func DescribeExpired(expired rangefile.Ranges) string {
	return fmt.Sprintf("%v have expired through retention, or were deleted; to continue without them, add %s",
		expired, strings.Join(leaveOutArgs(expired), " "))
}

func leaveOutArgs(ranges rangefile.Ranges) (args []string) {
	for _, r := range ranges {
		args = append(args, "--leave-out="+r.Argument())
	}
	return args
}
