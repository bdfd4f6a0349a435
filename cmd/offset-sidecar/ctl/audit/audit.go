package audit

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/user"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/urfave/cli/v2"
)

const (
	recordTimeout = 5 * time.Second
	// maxTargets keeps one event from displacing a group's others.
	maxTargets = 100
)

var errUnsupported = errors.New("only sidecars can store it")

// Flags returns --execute, --reason and --user.
func Flags() []cli.Flag {
	return slices.Concat(subcommand.ExecuteFlag, []cli.Flag{
		&cli.StringFlag{
			Name: "reason", Action: checkFlag("reason"),
			Usage: fmt.Sprintf("record `TEXT` (up to %d bytes) as the reason for the change", group.MaxAuthorBytes),
		},
		&cli.StringFlag{
			Name: "user", Action: checkFlag("user"),
			Usage: "record `NAME` as who made the change", DefaultText: "your login name",
		},
	})
}

func checkFlag(name string) func(*cli.Context, string) error {
	return func(_ *cli.Context, text string) error {
		if err := checkText(text); err != nil {
			return exit.UsageError(fmt.Errorf("--%s: %w", name, err))
		}
		return nil
	}
}

func checkText(text string) error {
	switch {
	case len(text) > group.MaxAuthorBytes:
		return fmt.Errorf("it has %d bytes; shorten it to %d", len(text), group.MaxAuthorBytes)
	case !utf8.ValidString(text):
		return errors.New("it is not UTF-8; check your terminal's encoding")
	}
	return nil
}

// AuthorArgs returns the --reason and --user of a subcommand, for a command that it suggests.
func AuthorArgs(c *subcommand.Invocation) (args []string) {
	for _, name := range []string{"reason", "user"} {
		if value := c.String(name); value != "" {
			args = append(args, "--"+name, value)
		}
	}
	return args
}

// Author returns who runs a subcommand, and why.
func Author(c *subcommand.Invocation) group.Author {
	return group.Author{User: cmp.Or(c.String("user"), loginName()), Reason: c.String("reason")}
}

func loginName() string {
	names := []string{os.Getenv("SUDO_USER"), os.Getenv("USER")}
	if current, err := user.Current(); err == nil {
		names = append(names, current.Username)
	}

	for _, name := range names {
		if name != "" && checkText(name) == nil {
			return name
		}
	}
	return fmt.Sprint("uid ", os.Getuid())
}

// Change is what a subcommand has done to one group. Without targets, it concerns the whole group.
type Change struct {
	Group   string
	Targets []group.Target
}

// Record is [Send] for a subcommand with the [Flags].
func Record(
	ctx context.Context, c *subcommand.Invocation, client *sidecars.Client, action group.Action, changes ...Change,
) {
	WarnIfLost(c, Send(ctx, client, Author(c), action, changes...))
}

// Send reports changes that have been made, and gives up at the first failure.
func Send(ctx context.Context, client *sidecars.Client, author group.Author, action group.Action, changes ...Change) error {
	for _, change := range changes {
		cmd := &group.Command{ID: rand.Text(), Action: action, Targets: summarize(change.Targets), Author: author}
		if err := send(ctx, client, change.Group, cmd); err != nil {
			return err
		}
	}
	return nil
}

// WarnIfLost warns if err, a result of [Send], has cost the user's --reason.
func WarnIfLost(c *subcommand.Invocation, err error) {
	if err != nil && c.String("reason") != "" {
		c.Warnf("--reason is not recorded: %v\n", err)
	}
}

// summarize replaces many partitions by their topics, and many topics by the whole group.
func summarize(targets []group.Target) []group.Target {
	if len(targets) > maxTargets {
		var topics []group.Target
		for _, t := range targets {
			topics = append(topics, group.Target{Topic: t.Topic, Partition: group.AllPartitions})
		}
		targets = slices.Compact(topics)
	}

	if len(targets) == 0 || len(targets) > maxTargets {
		return []group.Target{{Partition: group.AllPartitions}}
	}
	return targets
}

func send(ctx context.Context, client *sidecars.Client, id string, cmd *group.Command) error {
	if !client.MayServeCommands(ctx) {
		return errUnsupported
	}
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()

	_, err := client.Send(ctx, id, cmd, sidecars.CarryOut)
	if unavailable, ok := errors.AsType[sidecars.Unavailable](err); ok {
		return unavailable.Cause
	}
	switch {
	case err == nil:
		return nil
	case errors.Is(err, kerr.GroupAuthorizationFailed), errors.Is(err, kerr.TopicAuthorizationFailed):
		return errors.Unwrap(err)
	}
	return errUnsupported
}
