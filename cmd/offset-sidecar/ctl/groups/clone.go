package groups

import (
	"context"
	"fmt"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kadm"
)

// groupsClone implements 'groups clone'.
func groupsClone(c *subcommand.Invocation, result *resetResult) error {
	if len(c.Args) != 2 || c.Args[0] == c.Args[1] {
		return c.UsageError("expected two different groups, FROM and TO")
	}
	options, err := parseResetOptions(c, offsets.FromGroup)
	if err != nil {
		return err
	}
	source := c.Args[0]
	destination := c.Args[1]

	positions := func(ctx context.Context, client *sidecars.Client, skips *offsets.Skipped) ([]offsets.Position, error) {
		if _, err := findGroup(ctx, client.Kafka, source); err != nil {
			return nil, err
		}
		committed, err := client.Kafka.CommittedOffsets(ctx, source)
		if err != nil {
			return nil, err
		}

		wanted := offsets.PositionsOf(destination, committed)
		if len(wanted) == 0 {
			return nil, fmt.Errorf("group %s has no committed offsets", phrase.Group(source))
		}
		return wanted, reportLeftovers(ctx, c, client.Kafka, destination, committed, skips)
	}
	return resetGroup(c, destination, options, result, positions)
}

// reportLeftovers adds to skips the partitions in which a clone would keep an offset that its source does not have.
func reportLeftovers(
	ctx context.Context, c *subcommand.Invocation, k *remote.Kafka, destination string,
	cloned kadm.OffsetResponses, skips *offsets.Skipped,
) error {
	existing, err := k.CommittedOffsets(ctx, destination)
	for _, p := range offsets.PositionsOf(destination, existing) {
		if offsets.In(cloned, p.Topic, p.Partition) == offsets.None {
			skips.AddPartition(p, "keeps its own offset, because the source has none; for an exact copy, "+
				"first run %s", changingCommand(c, "delete", destination).Inline())
		}
	}
	return err
}
