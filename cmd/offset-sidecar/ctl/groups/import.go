package groups

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsetfile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/input"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
)

// groupsImport implements 'groups import'. If any part of the file is ambiguous, nothing is changed.
func groupsImport(c *subcommand.Invocation, result *resetResult) error {
	isFromFile := len(c.Args) == 1 && c.String("from") == ""
	isFromCluster := len(c.Args) == 0 && c.String("from") != ""
	if !isFromFile && !isFromCluster {
		return c.UsageError("expected either one FILE or --from HOST:PORT")
	}
	if isFromFile && c.IsSet("from-config") {
		return c.UsageError("--from-config needs --from HOST:PORT")
	}
	options, err := parseResetOptions(c, offsets.FromImport)
	if err != nil {
		return err
	}

	if isFromCluster {
		return importCluster(c, options, result)
	}
	return importFile(c, options, result)
}

func importFile(c *subcommand.Invocation, options resetOptions, result *resetResult) error {
	skips := &result.Skipped
	wanted, err := readImportFile(c, skips)
	if err != nil {
		return err
	}

	ctx, client, done, err := connect(c, sidecars.AdminIfNamed)
	if err != nil {
		return err
	}
	defer done()

	if !c.Bool("trust-offsets") {
		c.Warnf("nothing shows that the file's offsets come from this cluster; %s\n", uncheckable)
	}
	return newReset(c, client, options, result).importPositions(ctx, wanted)
}

func importCluster(c *subcommand.Invocation, options resetOptions, result *resetResult) error {
	sourceCtx, stop := c.Interruptible()
	defer stop()
	source, err := remote.ConnectWithFile(sourceCtx, c, "--from", c.String("from"))
	if err != nil {
		return err
	}
	defer source.Close()

	skips := &result.Skipped
	wanted, err := fetchPositions(sourceCtx, sidecars.New(source), c.StringSlice("group"), skips, c.Progress("groups read"))

	// A signal has to end the import here, because the next context will not see it.
	if err := cmp.Or(err, sourceCtx.Err()); err != nil {
		return err
	}

	ctx, client, done, err := connect(c, sidecars.AdminIfNamed)
	if err != nil {
		return err
	}
	defer done()

	topics := offsets.TopicsOf(wanted)

	// The comparison comes first, because a copy with fewer partitions has the records of the others too.
	if !c.Bool("trust-offsets") {
		wanted, err = dropOtherLogs(ctx, c, client.Kafka, source, wanted, skips)
		if err != nil {
			return err
		}
	}

	// This reports a missing partition once, where a reset reports it for each group and line of a file.
	wanted, err = offsets.DropMissingPartitions(ctx, client.Kafka, wanted, skips)
	if err != nil {
		return err
	}

	kept := offsets.TopicsOf(wanted)
	refused := slices.DeleteFunc(topics, func(topic string) bool { return slices.Contains(kept, topic) })
	explainRenamedTopics(ctx, client.Kafka, source, refused, skips)
	return newReset(c, client, options, result).importPositions(ctx, wanted)
}

func (r *reset) importPositions(ctx context.Context, wanted []offsets.Position) error {
	ids := slices.Sorted(maps.Keys(offsets.ByGroup(wanted)))
	if err := r.awaitEmpty(ctx, ids...); err != nil {
		return err
	}
	return r.apply(ctx, wanted)
}

// readImportFile returns the positions to import from FILE, and prints how many rows it has read and ignored.
func readImportFile(c *subcommand.Invocation, skips *offsets.Skipped) ([]offsets.Position, error) {
	format, err := importFormat(c)
	if err != nil {
		return nil, err
	}
	path, content, err := c.ReadInput(c.Args[0], input.Offsets)
	if err != nil {
		return nil, err
	}
	patterns := c.StringSlice("group")
	rows, uncommittedRows, err := offsetfile.Read(path, content, format, defaultGroup(patterns))
	if err != nil {
		return nil, err
	}

	var all []offsets.Position
	for _, row := range rows {
		all = append(all, offsets.Position{
			Group: row.Group, Topic: row.Topic, Partition: row.Partition, Offset: row.Offset, Metadata: row.Metadata,
			FileLine: row.FileLine,
		})
	}
	phrase.Fprintf(c.Stdout, "%s: %s in %s",
		path, phrase.Quantity(len(all), "row"), phrase.Quantity(len(offsets.ByGroup(all)), "group"))
	if uncommittedRows > 0 {
		phrase.Fprintf(c.Stdout, "; ignored %s without an offset", phrase.Quantity(uncommittedRows, "more row"))
	}

	// Kafka's tools list the sidecars' internal groups too.
	all = slices.DeleteFunc(all, func(p offsets.Position) bool {
		return strings.HasPrefix(p.Group, settings.InternalGroupPrefix)
	})
	if internal := len(rows) - len(all); internal > 0 {
		phrase.Fprintf(c.Stdout, "; ignored %s of the sidecars' internal groups", phrase.Quantity(internal, "row"))
	}

	unmatched := unmatchedPatterns(patterns, slices.Collect(maps.Keys(offsets.ByGroup(all))), path, "")
	all = slices.DeleteFunc(all, func(p offsets.Position) bool { return !matchesAny(patterns, p.Group) })
	if len(patterns) > 0 {
		phrase.Fprintf(c.Stdout, "; %d selected by --group", len(all))
	}
	fmt.Fprintln(c.Stdout)

	if len(all) == 0 {
		return nil, cmp.Or(unmatched.TotalFailure(), fmt.Errorf("%s contains no offsets", path))
	}
	*skips = append(*skips, unmatched...)
	return all, nil
}

// importFormat returns the format of FILE, or "" if it has to be detected from the content.
func importFormat(c *subcommand.Invocation) (string, error) {
	format := c.String("format")
	if format == "" && strings.HasSuffix(c.Args[0], ".json") {
		return "json", nil
	}
	if err := settings.OneOf(format, "", "csv", "json", "bytes"); err != nil {
		return "", exit.UsageError(fmt.Errorf("--format %q: must be csv, json or bytes", format))
	}
	return format, nil
}

// defaultGroup returns the group for rows that name none. It is "" unless the patterns name exactly one.
func defaultGroup(patterns []string) string {
	if len(patterns) == 1 && !hasWildcard(patterns[0]) {
		return patterns[0]
	}
	return ""
}
