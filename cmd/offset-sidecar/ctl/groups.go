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
	patterns := &cli.StringSliceFlag{Name: "group", Usage: "only groups whose name fits the `PATTERN`, in which * is any text and ? a character; may be repeated"}
	format := &cli.StringFlag{Name: "format", Usage: "csv, as kafka-consumer-groups reads it, or json, which has the commits' metadata too", DefaultText: "json for FILE.json, else csv"}
	read := &cli.StringFlag{Name: "format", Usage: "what FILE is: csv (any table of group, topic, partition and offset, as Kafka's tools, rpk and spreadsheets write them), json, or bytes: csv with names that are no UTF-8", DefaultText: "what it looks like"}
	file := &cli.StringFlag{Name: "output", Usage: "`FILE` to write", DefaultText: "what the terminal shows"}
	from := &cli.StringFlag{Name: "from", Usage: "`HOST:PORT` of a Kafka or sidecar to take them from, instead of FILE"}
	since := []cli.Flag{&cli.StringFlag{Name: "since", Usage: "only commits of this `TIME` or after: " + phrase.MomentHelp}}
	to := func(usage string) []cli.Flag { return []cli.Flag{&cli.StringFlag{Name: "to", Usage: usage}} }
	return verb.Family("groups", "look at groups, move them back and forth, export and import their offsets",
		p.Verb("list", "all groups and their states", groupsList, verb.ViewFlags()),
		p.Verb("describe GROUP", "members, partitions, offsets and lag of a group", groupsDescribe, verb.ViewFlags()),
		p.Verb("explain GROUP", "how a group is, and why; its last rebalances; what to do", groupsExplain, verb.ViewFlags()),
		p.Verb("history GROUP", "what a group has committed, and when, the newest first", groupsHistory, topicFlag, since, verb.ViewFlags()),
		tellsRest(p.Verb("undo GROUP", "put a group back to where it was at a time; without --execute it says what would change",
			groupsUndo, to("`TIME`, or how long ago: "+phrase.MomentHelp), verb.Flags("run", "admin"), BootstrapFlag, ExecuteFlag, waitFlag)),
		tellsRest(p.Verb("seek GROUP", "put a group to other offsets of a topic; without --execute it says what would change",
			groupsSeek, topicFlag, to("`OFFSET`, earliest, latest, +N or -N from where it is, or the first record since a time: "+phrase.MomentHelp), BootstrapFlag, ExecuteFlag, waitFlag)),
		tellsRest(p.Verb("clone FROM TO", "put group TO to where FROM is, for a blue/green deployment or a trial; without --execute it says what would change",
			groupsClone, BootstrapFlag, ExecuteFlag, waitFlag)),
		p.Verb("delete GROUP", "delete a group and its offsets; without --execute it says what would go", groupsDelete, BootstrapFlag, ExecuteFlag, waitFlag),
		tellsRest(p.Verb("export", "write committed offsets to a file", groupsExport, []cli.Flag{patterns, file, format}, BootstrapFlag)),
		tellsRest(p.Verb("import [FILE|-]", "commit offsets from a file, stdin or another Kafka; without --execute it says what would change",
			groupsImport, []cli.Flag{patterns, from, read}, BootstrapFlag, ExecuteFlag, waitFlag)),
	)
}

// tellsRest has a verb's help say what happens if only a part can be done.
func tellsRest(verb *cli.Command) *cli.Command {
	verb.Description = "Groups and partitions with which it fails are left as they are and listed with the reasons; the others are done.\n" +
		"Exit status: 0 all was done, 3 some are left, 1 nothing could be done, 2 the command is wrong."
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
