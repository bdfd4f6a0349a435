package tuning

import (
	"context"
	"fmt"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/preflight"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// KeyCautions names the applications that must not use --by-key. Every plan prints it.
const KeyCautions = `Do not use --by-key for an application that:
  - ignores offsets below the highest that it has stored. It would lose most records in silence, with exit code 0.
  - has state, an order or files that span the keys of a partition, as a sink that names files by offset does.
  - keeps its own position, for example in its database. A worker detects that, except in a range that
    starts at the oldest record.`

// DescribeGaps returns a warning if a file leaves out offsets between two ranges of a partition, or "".
func DescribeGaps(file rangefile.Ranges) string {
	gaps := file.Spans().Subtract(file)
	if len(gaps) == 0 {
		return ""
	}
	return fmt.Sprintf("The file leaves out %v, so the keys of those records may end with a stale value.", gaps)
}

// SeekBackCommands returns the commands that move a group to the first offset of some ranges in each of their partitions.
// flags, which start with a space, say how to reach the group.
func SeekBackCommands(group string, ranges rangefile.Ranges, flags string) (commands []string) {
	for _, r := range ranges.Spans() {
		commands = append(commands, fmt.Sprintf("offset-sidecar groups seek %s --topic %s:%d --to %d%s --execute",
			phrase.ShellQuote(group), phrase.ShellQuote(r.Topic), r.Partition, r.Start, flags))
	}
	return commands
}

// ResumeCommand returns the command that resumes a group.
func ResumeCommand(group string) string {
	return "offset-sidecar groups resume " + phrase.ShellQuote(group) + " --execute"
}

// HoldProduction waits for --final-wait, during which production must stand still unless --assume-paused is set.
func (o Options) HoldProduction(ctx context.Context, k *remote.Kafka, file rangefile.File) error {
	if !o.AssumePaused {
		return preflight.HoldProduction(ctx, k, file, o.FinalWait, o.StallTimeout)
	}
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(o.FinalWait):
		return nil
	}
}
