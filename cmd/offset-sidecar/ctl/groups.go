package ctl

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/verb"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/offset-sidecar/offset-sidecar/phrase"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/urfave/cli/v2"
)

// Groups has the verbs about groups. Those that look at them ask the sidecar at --admin, whichever of a cluster. Those that
// take offsets out and in speak Kafka's own protocol, so either side may be a sidecar or any Kafka.
func Groups(p *verb.Program) *cli.Command {
	patterns := &cli.StringSliceFlag{Name: "group", Usage: "select groups that match `PATTERN`, where * matches any text and ? one character; may be repeated"}
	format := &cli.StringFlag{Name: "format", Usage: "output `FORMAT`: csv, which kafka-consumer-groups can read, or json, which includes commit metadata", DefaultText: "json for FILE.json, otherwise csv"}
	read := &cli.StringFlag{Name: "format", Usage: "input `FORMAT`: csv (any table of group, topic, partition and offset, as written by Kafka's tools, rpk or a spreadsheet), json, or bytes (csv with names that are not UTF-8)", DefaultText: "detected from the content"}
	file := &cli.StringFlag{Name: "output", Usage: "write to `FILE`", DefaultText: "stdout"}
	from := &cli.StringFlag{Name: "from", Usage: "read offsets from the Kafka cluster or sidecar at `HOST:PORT` instead of FILE"}
	since := []cli.Flag{&cli.StringFlag{Name: "since", Usage: "show only commits at or after `TIME`: " + phrase.MomentHelp}}
	to := func(usage string) []cli.Flag { return []cli.Flag{&cli.StringFlag{Name: "to", Usage: usage}} }
	return verb.Family("groups", "inspect groups, and reset, export or import their offsets",
		p.Verb("list", "list groups and their states", groupsList, verb.ViewFlags()),
		p.Verb("describe GROUP", "show a group's members, partitions, offsets and lag", groupsDescribe, verb.ViewFlags()),
		p.Verb("explain GROUP", "diagnose a group: its status, recent rebalances and suggested fixes", groupsExplain, verb.ViewFlags()),
		p.Verb("history GROUP", "show a group's commit history, newest first", groupsHistory, topicFlag, since, verb.ViewFlags()),
		tellsRest(p.Verb("undo GROUP", "restore a group's offsets as of an earlier time (dry run without --execute)",
			groupsUndo, to("`TIME` to restore: "+phrase.MomentHelp), verb.Flags("run", "admin"), BootstrapFlag, ExecuteFlag, waitFlag)),
		tellsRest(p.Verb("seek GROUP", "reset a group's offsets in a topic (dry run without --execute)",
			groupsSeek, topicFlag, to("target: an `OFFSET`, earliest, latest, +N or -N from the current offset, or the first record at or after a time: "+phrase.MomentHelp), BootstrapFlag, ExecuteFlag, waitFlag)),
		tellsRest(p.Verb("clone FROM TO", "copy the offsets of group FROM to group TO, as for a blue/green deployment (dry run without --execute)",
			groupsClone, BootstrapFlag, ExecuteFlag, waitFlag)),
		p.Verb("delete GROUP", "delete a group and its offsets (dry run without --execute)", groupsDelete, BootstrapFlag, ExecuteFlag, waitFlag),
		tellsRest(p.Verb("export", "export committed offsets to a file or stdout", groupsExport, []cli.Flag{patterns, file, format}, BootstrapFlag)),
		tellsRest(p.Verb("import [FILE|-]", "import offsets from a file, stdin or another Kafka cluster (dry run without --execute)",
			groupsImport, []cli.Flag{patterns, from, read}, BootstrapFlag, ExecuteFlag, waitFlag)),
	)
}

// tellsRest has a verb's help say what happens if only a part can be done.
func tellsRest(verb *cli.Command) *cli.Command {
	verb.Description = "Groups and partitions that fail are skipped and listed with the reason; the rest are processed.\n" +
		"Exit codes: 0 success, 1 failure, 2 invalid usage, 3 partial success."
	return verb
}

func groupsExport(c *verb.Line) error {
	format, err := formatOf(c, c.String("output"))
	if err != nil {
		return err
	}
	ctx, kafka, done, err := connected(c)
	if err != nil {
		return err
	}
	defer done()
	var left skipped
	all, err := kafka.positions(ctx, c.StringSlice("group"), &left, c.Progress("groups read"))
	if err == nil {
		all, err = kafka.present(ctx, all, &left) // a sidecar keeps the offsets of a deleted topic for a while
	}
	if err != nil {
		return err
	}
	if format == "json" {
		all = slices.DeleteFunc(all, func(p position) bool {
			if utf8.ValidString(p.Group) {
				return false
			}
			left.partition(p, "the group's name is no UTF-8, which JSON does not have: take --format csv")
			return true
		})
	}
	if c.String("output") == "" {
		return cmp.Or(writePositions(c.DataOutput(), format, all), left.err(len(all) > 0))
	}
	var content bytes.Buffer
	if err := writePositions(&content, format, all); err != nil {
		return err
	}
	if err := os.WriteFile(c.String("output"), content.Bytes(), 0o644); err != nil {
		return fmt.Errorf("--output: %w", err)
	}
	phrase.Fprintf(c.Stdout, "%s of %s written to %s\n", phrase.Quantity(len(all), "position"), phrase.Quantity(len(byGroup(all)), "group"), c.String("output"))
	return left.err(len(all) > 0)
}

// formatOf gives the format of a file, by --format or its name.
func formatOf(c *verb.Line, path string) (string, error) {
	format := c.String("format")
	if format == "" {
		return map[bool]string{true: "json", false: "csv"}[strings.HasSuffix(path, ".json")], nil
	}
	if err := settings.OneOf(format, "csv", "json"); err != nil {
		return "", exit.Misuse(fmt.Errorf("--format %q: %w", format, err))
	}
	return format, nil
}

// groupsImport commits positions. A file in which anything is unclear changes nothing.
func groupsImport(c *verb.Line) error {
	if (len(c.Args) == 1) == (c.String("from") != "") || len(c.Args) > 1 {
		return exit.Misuse(fmt.Errorf("give one FILE, or --from HOST:PORT (see '%s --help')", c.CommandPath()))
	}
	ctx, stop := c.Interruptible()
	defer stop()
	var left skipped
	wanted, err := readWanted(ctx, c, &left)
	if err != nil {
		return err
	}
	kafka, err := bootstrap(ctx, c)
	if err != nil {
		return err
	}
	defer kafka.Close()
	if c.String("from") != "" {
		if wanted, err = kafka.present(ctx, wanted, &left); err != nil {
			return err
		}
	}
	if err := awaitEmpty(ctx, c, kafka, slices.Sorted(maps.Keys(byGroup(wanted)))...); err != nil {
		return err
	}
	return commitAll(ctx, c, kafka, wanted, true, &left)
}

// readWanted reads the positions to import.
func readWanted(ctx context.Context, c *verb.Line, left *skipped) ([]position, error) {
	patterns := c.StringSlice("group")
	if from := c.String("from"); from != "" {
		source, err := connect(ctx, "--from", from, nil)
		if err != nil {
			return nil, err
		}
		defer source.Close()
		return source.positions(ctx, patterns, left, c.Progress("groups read"))
	}
	path, format := c.Args[0], c.String("format")
	if format == "" && strings.HasSuffix(path, ".json") {
		format = "json"
	}
	if err := settings.OneOf(format, "", "csv", "json", "bytes"); err != nil {
		return nil, exit.Misuse(fmt.Errorf("--format %q: must be csv, json or bytes", format))
	}
	path, content, err := c.ReadFile(path)
	if err != nil {
		return nil, err
	}
	only := ""
	if len(patterns) == 1 && !strings.ContainsAny(patterns[0], "*?") {
		only = patterns[0]
	}
	all, without, err := readPositions(path, content, format, only)
	if err != nil {
		return nil, err
	}
	phrase.Fprintf(c.Stdout, "%s: %s of %s", path, phrase.Quantity(len(all), "row"), phrase.Quantity(len(byGroup(all)), "group"))
	if without > 0 {
		phrase.Fprintf(c.Stdout, ", and %d without an offset", without)
	}
	before := len(all)
	if all = slices.DeleteFunc(all, func(p position) bool { return strings.HasPrefix(p.Group, settings.OwnGroups) }); len(all) < before {
		phrase.Fprintf(c.Stdout, ", of which %d of the sidecars' own mark are left out", before-len(all)) // Kafka's tools list it
	}
	mistyped := unfitting(patterns, slices.Collect(maps.Keys(byGroup(all))), path, "")
	if all = slices.DeleteFunc(all, func(p position) bool { return !fits(patterns, p.Group) }); len(patterns) > 0 {
		phrase.Fprintf(c.Stdout, "; %d of such a --group", len(all))
	}
	fmt.Fprintln(c.Stdout)
	if len(all) == 0 {
		return nil, cmp.Or(mistyped.err(false), fmt.Errorf("%s has no positions", path))
	}
	*left = append(*left, mistyped...)
	return all, nil
}

func fits(patterns []string, group string) bool {
	return len(patterns) == 0 || slices.ContainsFunc(patterns, func(p string) bool { return mirror.Matches(p, group) })
}

// unfitting tells of patterns that no group fits: one may be mistyped, or else there is a hint.
func unfitting(patterns, groups []string, where, hint string) (told skipped) {
	for _, pattern := range patterns {
		if !slices.ContainsFunc(groups, func(name string) bool { return mirror.Matches(pattern, name) }) {
			told.add("--group "+phrase.Quoted(pattern), fmt.Errorf("%s has no group that fits%s", where, cmp.Or(phrase.DidYouMean(pattern, groups), hint)))
		}
	}
	return told
}

// byGroup sorts positions out by their groups.
func byGroup(all []position) map[string][]position {
	groups := map[string][]position{}
	for _, p := range all {
		groups[p.Group] = append(groups[p.Group], p)
	}
	return groups
}

// groups lists all groups; complete is false if a broker has not told its own, which is added to left.
func (k *kafkaClient) groups(ctx context.Context, left *skipped) (listed kadm.ListedGroups, complete bool, err error) {
	listed, err = k.ListGroups(ctx)
	if shards := (*kadm.ShardErrors)(nil); errors.As(err, &shards) && !shards.AllFailed {
		for _, s := range shards.Errs {
			left.add(fmt.Sprintf("the groups of broker %d", s.Broker.NodeID), s.Err)
		}
		return listed, false, nil
	}
	if err != nil {
		return nil, false, k.failed("listing groups", err)
	}
	return listed, true, nil
}

// positions reads what the groups that fit have committed.
func (k *kafkaClient) positions(ctx context.Context, patterns []string, left *skipped, progress func(done, of int)) (all []position, err error) {
	listed, complete, err := k.groups(ctx, left)
	if err != nil {
		return nil, err
	}
	maps.DeleteFunc(listed, func(name string, g kadm.ListedGroup) bool {
		return g.ProtocolType == "share" || strings.HasPrefix(name, settings.OwnGroups) // the second is the sidecars' own mark
	})
	if complete {
		mistyped := unfitting(patterns, listed.Groups(), k.name, "; a sidecar does not list those that nobody has used through one yet")
		if len(patterns) > 0 && len(mistyped) == len(patterns) {
			return nil, mistyped.err(false)
		}
		*left = append(*left, mistyped...)
	}
	maps.DeleteFunc(listed, func(name string, _ kadm.ListedGroup) bool { return !fits(patterns, name) })
	err = eachGroup(ctx, listed.Groups(), left, progress, func(name string) error {
		committed, err := k.committed(ctx, name)
		for _, o := range committed.Sorted() {
			all = append(all, position{Group: name, Topic: o.Topic, Partition: o.Partition, Offset: o.At, Metadata: o.Metadata})
		}
		return err
	})
	return all, err
}

// committed reads a group's offsets.
func (k *kafkaClient) committed(ctx context.Context, group string) (kadm.OffsetResponses, error) {
	committed, err := k.FetchOffsets(ctx, group)
	if err == nil {
		err = committed.Error()
	}
	if errors.Is(err, kerr.GroupIDNotFound) {
		return kadm.OffsetResponses{}, nil
	}
	if errors.Is(err, kerr.NotCoordinator) {
		return nil, fmt.Errorf("%w A sidecar answers so for a group that has members in its Kafka: 'offset-sidecar adopt --check %s' tells", k.failed("reading the offsets of "+phrase.Group(group), err), phrase.Quoted(group))
	}
	if err != nil {
		return nil, k.failed("reading the offsets of "+phrase.Group(group), err)
	}
	committed.DeleteFunc(func(o kadm.OffsetResponse) bool { return o.At < 0 })
	return committed, nil
}

// topics describes those that positions are in; one that there is not has an error.
func (k *kafkaClient) topics(ctx context.Context, all []position) (kadm.TopicDetails, error) {
	names := map[string]bool{}
	for _, p := range all {
		names[p.Topic] = true
	}
	return k.topicsNamed(ctx, slices.Sorted(maps.Keys(names)))
}

// topicsNamed is topics for these. One that may not be seen has an error, too.
func (k *kafkaClient) topicsNamed(ctx context.Context, names []string) (kadm.TopicDetails, error) {
	if len(names) == 0 { // none would mean all
		return nil, nil
	}
	topics, err := k.ListTopics(ctx, names...)
	if denied := (*kadm.AuthError)(nil); errors.As(err, &denied) {
		if len(names) == 1 {
			return kadm.TopicDetails{names[0]: {Topic: names[0], Err: denied.Err}}, nil
		}
		topics = kadm.TopicDetails{}
		for _, name := range names { // it does not say which
			one, err := k.topicsNamed(ctx, []string{name})
			if err != nil {
				return nil, err
			}
			topics[name] = one[name]
		}
		return topics, nil
	}
	if err != nil {
		return nil, k.failed("looking for the topics", err)
	}
	return topics, nil
}

// present leaves out positions in partitions that there are not, or not any more. Many groups may have some there, so it is told once.
func (k *kafkaClient) present(ctx context.Context, all []position, left *skipped) ([]position, error) {
	topics, err := k.topics(ctx, all)
	if err != nil {
		return nil, err
	}
	gone := map[string]bool{}
	all = slices.DeleteFunc(all, func(p position) bool {
		topic, name := topics[p.Topic], phrase.Partition(p.Topic, p.Partition)
		if _, there := topic.Partitions[p.Partition]; there || topic.Err != nil && !errors.Is(topic.Err, kerr.UnknownTopicOrPartition) {
			return false
		}
		gone[name] = true
		return true
	})
	if len(gone) > 0 {
		left.add(strings.Join(slices.Sorted(maps.Keys(gone)), ", "), fmt.Errorf("there is no such partition at %s", k.name))
	}
	return all, nil
}
