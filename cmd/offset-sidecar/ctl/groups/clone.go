package groups

import (
	"context"
	"fmt"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// groupsClone implements 'groups clone'.
func groupsClone(c *subcommand.Invocation) error {
	if len(c.Args) != 2 || c.Args[0] == c.Args[1] {
		return c.UsageError("expected two different groups, FROM and TO")
	}
	source := c.Args[0]
	destination := c.Args[1]

	positions := func(ctx context.Context, kafka *kafkaClient, _ *skipped) ([]position, error) {
		if _, err := kafka.findGroup(ctx, source); err != nil {
			return nil, err
		}
		committed, err := kafka.CommittedOffsets(ctx, source)
		if err != nil {
			return nil, err
		}

		wanted := positionsOf(destination, committed)
		if len(wanted) == 0 {
			return nil, fmt.Errorf("group %s has no committed offsets", phrase.Group(source))
		}
		return wanted, nil
	}
	return resetGroup(c, destination, fromGroup, positions)
}
