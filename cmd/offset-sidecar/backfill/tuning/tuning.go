// Package tuning has the options of a backfill worker. 'backfill' and 'manifest --backfill' accept them as flags, and
// pass them on to 'worker'.
package tuning

import (
	"fmt"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/part"
	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/urfave/cli/v2"
)

// Options are the values of Flags.
type Options struct {
	part.Options
	ByKey        bool
	AssumePaused bool
	LeftOut      rangefile.Ranges // without topic ids
}

var defaults = part.Options{FinalWait: 30 * time.Second, JoinTimeout: 90 * time.Second, StallTimeout: 10 * time.Minute}

// Flags are the flags that Parse reads.
var Flags = []cli.Flag{
	&cli.BoolFlag{
		Name:  "by-key",
		Usage: "split the work by key, which keeps each key in order; the group must be stopped, and moves last",
	},
	&cli.BoolFlag{
		Name:  "assume-paused",
		Usage: "with --by-key, accept a paused group with members, which you know to have finished what they had fetched",
	},
	&cli.BoolFlag{
		Name:  "any-order",
		Usage: "split records with keys by offset too, although an old one can then be processed after a newer one",
	},
	&cli.StringSliceFlag{
		Name:  "leave-out",
		Usage: "do not process the record at `TOPIC:PARTITION:OFFSET`, or those at TOPIC:PARTITION:FIRST-LAST",
	},
	&cli.IntFlag{
		Name: "rate", DefaultText: "no limit",
		Usage: "limit each worker to `N` records per second",
	},
	&cli.DurationFlag{
		Name: "final-wait", Value: defaults.FinalWait,
		Usage: "`TIME` for which a copy must be quiet after its last commit, and with --by-key the group before the first copy",
	},
	&cli.BoolFlag{
		Name:  "trust-commits",
		Usage: "the application commits only finished work, so stop a copy after its last commit, without watching it",
	},
	&cli.DurationFlag{
		Name: "join-timeout", Value: defaults.JoinTimeout,
		Usage: "give up if the application has not joined its group through the worker within `TIME`",
	},
	&cli.DurationFlag{
		Name: "stall-timeout", Value: defaults.StallTimeout,
		Usage: "fail a part after `TIME` without a delivery or a commit, or ten times that while its copy is busy",
	},
	&cli.BoolFlag{
		Name:  "read-past-stop",
		Usage: "keep delivering records until a range's last one is committed, for applications that commit by count",
	},
	&cli.BoolFlag{
		Name:  "accept-last-offset",
		Usage: "the application commits the offset of the last record that it has processed, instead of the next one",
	},
	&cli.BoolFlag{
		Name:  "accept-any-exit",
		Usage: "count a part as done however the application ends after SIGTERM",
	},
	&cli.StringSliceFlag{
		Name:  "read-group",
		Usage: "let the application's other `GROUP` read topics outside the range file; * stands for any text",
	},
	&cli.BoolFlag{
		Name:  "pause-other-groups",
		Usage: "give no records to the application's other groups, except those in --read-group",
	},
}

// Parse returns the options on a command line.
func Parse(c *subcommand.Invocation) (Options, error) {
	if c.Int("rate") < 0 {
		return Options{}, c.UsageError("--rate must not be negative")
	}
	if c.Duration("final-wait") < 0 {
		return Options{}, c.UsageError("--final-wait must not be negative")
	}
	if c.Bool("assume-paused") && !c.Bool("by-key") {
		return Options{}, c.UsageError("--assume-paused needs --by-key")
	}
	for _, name := range []string{"join-timeout", "stall-timeout"} {
		if c.Duration(name) <= 0 {
			return Options{}, c.UsageError("--" + name + " must be above 0s")
		}
	}

	var leftOut rangefile.Ranges
	for _, text := range c.StringSlice("leave-out") {
		r, err := rangefile.ParseArgument(text)
		if err != nil {
			return Options{}, c.UsageError(fmt.Sprintf("--leave-out %q: %v", text, err))
		}
		leftOut = append(leftOut, r)
	}

	return Options{
		Options: part.Options{
			Rate:             c.Int("rate"),
			FinalWait:        c.Duration("final-wait"),
			JoinTimeout:      c.Duration("join-timeout"),
			StallTimeout:     c.Duration("stall-timeout"),
			ReadPastStop:     c.Bool("read-past-stop"),
			AcceptLastOffset: c.Bool("accept-last-offset"),
			AcceptAnyExit:    c.Bool("accept-any-exit"),
			TrustCommits:     c.Bool("trust-commits"),
			AnyOrder:         c.Bool("any-order"),
			ReadGroups:       c.StringSlice("read-group"),
			PauseOtherGroups: c.Bool("pause-other-groups"),
		},
		ByKey:        c.Bool("by-key"),
		AssumePaused: c.Bool("assume-paused"),
		LeftOut:      leftOut,
	}, nil
}

// Args returns the flags for the options that differ from their defaults.
func (o Options) Args() (args []string) {
	add := func(name string, value, defaultValue any) {
		if value != defaultValue {
			args = append(args, fmt.Sprintf("--%s=%v", name, value))
		}
	}
	add("by-key", o.ByKey, false)
	add("assume-paused", o.AssumePaused, false)
	add("any-order", o.AnyOrder, false)
	add("rate", o.Rate, 0)
	add("final-wait", o.FinalWait, defaults.FinalWait)
	add("trust-commits", o.TrustCommits, false)
	add("join-timeout", o.JoinTimeout, defaults.JoinTimeout)
	add("stall-timeout", o.StallTimeout, defaults.StallTimeout)
	add("read-past-stop", o.ReadPastStop, false)
	add("accept-last-offset", o.AcceptLastOffset, false)
	add("accept-any-exit", o.AcceptAnyExit, false)
	for _, id := range o.ReadGroups {
		add("read-group", id, "")
	}
	add("pause-other-groups", o.PauseOtherGroups, false)

	// By offset, a worker's file lacks those offsets. By key, it must start where the group is.
	if o.ByKey {
		args = append(args, leaveOutArgs(o.LeftOut)...)
	}
	return args
}
