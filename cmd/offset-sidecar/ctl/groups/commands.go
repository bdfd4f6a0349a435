package groups

import (
	"slices"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/audit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/urfave/cli/v2"
)

// Command returns the 'groups' subcommands. Each needs one address: a sidecar's admin or client port, or a broker.
func Command(p *subcommand.Program) *cli.Command {
	return subcommand.CommandGroup("groups", "inspect groups, pause or throttle them, and reset, export or import their offsets",
		slices.Concat(
			subcommand.Section("Inspect groups", inspectCommands(p)...),
			subcommand.Section("Change a group", changeCommands(p)...),
			subcommand.Section("Back up and restore offsets", transferCommands(p)...),
		)...)
}

// inspectCommands returns the subcommands that report on groups.
func inspectCommands(p *subcommand.Program) []*cli.Command {

	return []*cli.Command{
		withPartialSuccessHelp(p.NewCommand("list",
			"list groups and their states",
			groupsList, topicFlags("list only the groups with an offset or an assignment in", "all groups"),
			observeFlag("at a broker, watch the groups for `TIME`, then show their statuses, worst first; "+
				"2m is enough for every status", "2m with --check, otherwise no statuses"),
			checkFlag("a group's"),
			subcommand.ViewFlags(), remote.BootstrapFlag)),
		p.NewCommand("describe GROUP",
			"show a group's members, partitions, offsets and lag",
			groupsDescribe, subcommand.ViewFlags(), remote.BootstrapFlag),
		p.NewCommand("explain GROUP",
			"diagnose a group: its worst problem, the evidence and the next steps",
			groupsExplain, subcommand.ViewFlags(), remote.BootstrapFlag, []cli.Flag{&cli.BoolFlag{
				Name: "verbose", Aliases: []string{"v"}, Usage: "show all problems, the members and recent events",
			}},
			observeFlag("at a broker, watch the group for up to `TIME`, until its status is clear",
				"2m if Kafka's history is unavailable"),
			checkFlag("a problem keeps the group from consuming, or its")),
		p.NewCommand("history GROUP",
			"show a group's commit history, newest first",
			groupsHistory, limitFlags(), historyPeriodFlags(), eventsFlag, sourceFlag, subcommand.ViewFlags(), remote.BootstrapFlag),
		peekCommand(p),
		rangeCommand(p),
	}
}

// changeCommands returns the subcommands that change one group.
func changeCommands(p *subcommand.Program) []*cli.Command {
	to := func(usage string) []cli.Flag { return []cli.Flag{&cli.StringFlag{Name: "to", Usage: usage}} }

	return []*cli.Command{
		withPartialSuccessHelp(p.NewCommand("undo GROUP",
			"restore a group's offsets as of an earlier time, or from before a release (dry run without --execute)",
			subcommand.WithResult(groupsUndo), limitFlags(), to("`TIME` to restore: "+phrase.TimeHelp),
			[]cli.Flag{releaseFlag("instead of --to, rewind each partition to the first record that")},
			sourceFlag, changeFlags(), liveFlags())),
		withPartialSuccessHelp(p.NewCommand("seek GROUP",
			"reset a group's offsets in each --topic, or in --all-topics (dry run without --execute)",
			subcommand.WithResult(groupsSeek), topicFlags("reset", ""),
			to("target: an `OFFSET`, earliest (or start), latest (or end), "+
				"+N or -N from the current offset, "+
				"or the first record at or after a time: "+phrase.TimeHelp),
			saveFlag, changeFlags(), liveFlags())),
		advanceCommand(p),
		p.NewCommand("pause GROUP",
			"stop a running group from consuming all or some partitions (dry run without --execute)",
			groupsPause(group.PauseAction), pauseFlags(), pauseOnlyFlags()),
		p.NewCommand("resume GROUP",
			"let a paused group consume again (dry run without --execute)",
			groupsPause(group.ResumeAction), pauseFlags(), resumeOnlyFlags),
		p.NewCommand("throttle GROUP",
			"limit the records a second that a running group gets (dry run without --execute)",
			subcommand.WithResult(groupsThrottle), throttleFlags()),
		withPartialSuccessHelp(p.NewCommand("clone FROM TO",
			"copy the offsets of group FROM to group TO, as for a blue/green deployment (dry run without --execute)",
			subcommand.WithResult(groupsClone), changeFlags(), waitFlag)),
		p.NewCommand("delete GROUP",
			"delete a group and its offsets (dry run without --execute)",
			subcommand.WithResult(groupsDelete), changeFlags(), waitFlag),
	}
}

// transferCommands returns the subcommands that copy the offsets of many groups.
func transferCommands(p *subcommand.Program) []*cli.Command {
	patterns := &cli.StringSliceFlag{
		Name:  "group",
		Usage: "select groups that match `PATTERN`, where * matches any text and ? one character; may be repeated",
	}
	format := &cli.StringFlag{
		Name: "format",
		Usage: "output `FORMAT`: csv, which kafka-consumer-groups can read, or json, " +
			"which includes commit metadata",
		DefaultText: "json for FILE.json, otherwise csv",
	}
	inputFormat := &cli.StringFlag{
		Name: "format",
		Usage: "input `FORMAT`: csv (any table of group, topic, partition and offset, as written by " +
			"Kafka's tools, rpk or a spreadsheet), json, or bytes (csv with names that are not UTF-8)",
		DefaultText: "detected from the content",
	}
	file := &cli.StringFlag{Name: "output", Usage: "write to `FILE`", DefaultText: "stdout"}
	from := &cli.StringFlag{
		Name:  "from",
		Usage: "read offsets from the Kafka cluster or sidecar at `HOST:PORT` instead of FILE",
	}
	fromConfig := &cli.StringFlag{
		Name:  "from-config",
		Usage: "Kafka client properties `FILE` with the TLS and SASL settings for --from",
	}
	trustOffsets := &cli.BoolFlag{
		Name:  "trust-offsets",
		Usage: "import the offsets even if other records are at them, or that cannot be checked",
	}

	return []*cli.Command{
		withPartialSuccessHelp(p.NewCommand("export",
			"export committed offsets to a file or stdout",
			groupsExport, []cli.Flag{patterns, file, format}, addressFlags())),
		withPartialSuccessHelp(p.NewCommand("import [FILE|-]",
			"import offsets from a file, stdin or another Kafka cluster (dry run without --execute)",
			subcommand.WithResult(groupsImport), []cli.Flag{patterns, from, fromConfig, inputFormat, trustOffsets},
			changeFlags(), liveFlags())),
	}
}

// changeFlags returns the flags of every subcommand that changes a group.
func changeFlags() []cli.Flag {
	return slices.Concat(addressFlags(), audit.Flags(), subcommand.OutputFlag)
}

// withPartialSuccessHelp adds a description of partial success to a subcommand's help.
func withPartialSuccessHelp(cmd *cli.Command) *cli.Command {
	cmd.Description = "Groups and partitions that fail are skipped and listed with the reason; " +
		"the rest are processed.\n" +
		"Exit codes: 0 success, 1 failure, 2 invalid usage, 3 partial success."
	return cmd
}

// groupArg returns the subcommand's single GROUP argument.
func groupArg(c *subcommand.Invocation) (string, error) {
	if len(c.Args) != 1 {
		return "", c.UsageError("expected one GROUP argument")
	}
	return c.Args[0], nil
}
