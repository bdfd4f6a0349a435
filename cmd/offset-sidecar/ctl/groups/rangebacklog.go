package groups

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/production"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// productionClient returns a reader of the command's group, which shares the connection.
func productionClient(ctx context.Context, c *subcommand.Invocation, client *sidecars.Client) *production.Client {
	return production.Through(ctx, client, c.Args[0], remote.AddressArgs(c))
}

// groupsBacklog implements 'groups range --backlog'.
func groupsBacklog(c *subcommand.Invocation, selected selection) error {
	for _, name := range []string{"processed", "written", "release", "from", "to", "source"} {
		if c.IsSet(name) {
			return c.UsageError("--backlog contradicts --" + name + "; remove one of them")
		}
	}
	ctx, client, done, err := connect(c, sidecars.AdminIfConfigured)
	if err != nil {
		return err
	}
	defer done()

	ranges, err := awaitBacklog(ctx, c, productionClient(ctx, c, client), selected)
	if err != nil {
		return err
	}
	file := rangefile.File{
		Group: c.Args[0], Origin: rangefile.FromBacklog, Note: datedNote("backlog of the group"), Ranges: ranges,
	}
	if len(selected) == 0 {
		file.Origin = rangefile.FromWholeBacklog
		file.Note = datedNote("backlog of the group in all its topics")
	}
	if _, err := c.Stdout.Write(file.Encode()); err != nil {
		return err
	}
	phrase.Fprintf(c.Stderr, "The file has %s, for 'manifest --backfill FILE --by-key'. The group was not moved.\n",
		describeRanges(ranges))
	return nil
}

// awaitBacklog returns the backlog once the group has stopped. Without --wait, it only warns of a group that has not.
func awaitBacklog(
	ctx context.Context, c *subcommand.Invocation, client *production.Client, selected selection,
) (rangefile.Ranges, error) {
	deadline := time.Now().Add(c.Duration("wait"))
	for polls := 0; ; polls++ {
		state, err := client.Read(ctx)
		if err != nil {
			return nil, err
		}
		ranges, err := client.Backlog(ctx, state, selected)
		if err != nil {
			return nil, err
		}

		// The offsets of a paused group stay as they are too.
		running := production.Condition{Spans: ranges, AssumesPaused: true}.CheckStopped(state)
		switch {
		case running == nil:
			return ranges, nil
		case !c.IsSet("wait"):
			phrase.Fprintf(c.Stderr, "warning: %v. A Job refuses the file once the group has moved, "+
				"so write it after the consumers have stopped\n", running)
			return ranges, nil
		case !time.Now().Before(deadline):
			return nil, fmt.Errorf("%w. %s", running, state.HowToStop())
		case polls == 0:
			phrase.Fprintf(c.Stderr, "waiting up to %v, because %v\n", c.Duration("wait"), running)
		}
		if !nextPoll(ctx) {
			return nil, errors.New("interrupted")
		}
	}
}
