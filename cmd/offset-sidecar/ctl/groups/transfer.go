package groups

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsetfile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func groupsExport(c *subcommand.Invocation) error {
	format, err := formatOf(c, c.String("output"))
	if err != nil {
		return err
	}
	ctx, kafka, done, err := connectGroups(c)
	if err != nil {
		return err
	}
	defer done()
	var skips skipped
	all, err := kafka.exportPositions(ctx, c, &skips)
	if err != nil {
		return err
	}
	if format == "json" {
		all = slices.DeleteFunc(all, func(p position) bool {
			if utf8.ValidString(p.Group) {
				return false
			}
			skips.addPartition(p, "the group id is not valid UTF-8, which JSON requires; use --format csv")
			return true
		})
	}
	if c.String("output") == "" {
		return cmp.Or(writePositions(c.DataOutput(), format, all), skips.err(len(all) > 0))
	}
	if len(all) == 0 && len(skips) > 0 { // keep the previous backup
		return skips.totalFailure()
	}
	var content bytes.Buffer
	if err := writePositions(&content, format, all); err != nil {
		return err
	}
	if err := writeOutputFile(c.String("output"), content.Bytes()); err != nil {
		return fmt.Errorf("--output: %w", err)
	}
	phrase.Fprintf(c.Stdout, "Exported %s of %s to %s\n",
		phrase.Quantity(len(all), "offset"), phrase.Quantity(len(byGroup(all)), "group"), c.String("output"))
	return skips.err(len(all) > 0)
}

func writePositions(w io.Writer, format string, all []position) error {
	var rows []offsetfile.Position
	for _, p := range all {
		rows = append(rows, offsetfile.Position{
			Group: p.Group, Topic: p.Topic, Partition: p.Partition, Offset: p.Offset, Metadata: p.Metadata,
		})
	}
	return offsetfile.Write(w, format, rows)
}

// exportPositions returns the positions that 'groups export' writes. During an upstream outage, those are the ones that
// the sidecars have stored.
func (k *kafkaClient) exportPositions(
	ctx context.Context, c *subcommand.Invocation, skips *skipped,
) ([]position, error) {
	patterns, progress := c.StringSlice("group"), c.Progress("groups read")
	if k.reachesBroker(ctx) || ctx.Err() != nil {
		all, err := k.fetchPositions(ctx, patterns, skips, progress)
		if err != nil {
			return nil, err
		}
		return k.dropMissingPartitions(ctx, all, skips) // a sidecar keeps the offsets of a deleted topic for a while
	}
	fmt.Fprintln(c.Stderr, "warning: the upstream cluster is unreachable, so these are the offsets that the sidecars "+
		"have stored; groups whose offsets are kept upstream, and changes made directly in Kafka, are missing")
	stored, err := newClient(k.WithClientID(api.StoredOffsetsClientID))
	if err != nil {
		return nil, err
	}
	defer stored.Close()
	return stored.fetchPositions(ctx, patterns, skips, progress)
}

// reachesBroker reports whether a request that a sidecar always forwards gets a response.
func (k *kafkaClient) reachesBroker(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second) // connect has already opened a connection
	defer cancel()
	_, err := k.Raw.AskSeed(ctx, kmsg.NewPtrListOffsetsRequest())
	return err == nil
}

// formatOf returns --format, or else the format that the file name implies.
func formatOf(c *subcommand.Invocation, path string) (string, error) {
	format := c.String("format")
	if format == "" {
		if strings.HasSuffix(path, ".json") {
			return "json", nil
		}
		return "csv", nil
	}
	if err := settings.OneOf(format, "csv", "json"); err != nil {
		return "", exit.UsageError(fmt.Errorf("--format %q: %w", format, err))
	}
	return format, nil
}

// groupsImport implements 'groups import'. If any part of the file is ambiguous, nothing is changed.
func groupsImport(c *subcommand.Invocation) error {
	if (len(c.Args) == 1) == (c.String("from") != "") || len(c.Args) > 1 {
		return c.UsageError("expected either one FILE or --from HOST:PORT")
	}
	if c.IsSet("from-config") && c.String("from") == "" {
		return c.UsageError("--from-config needs --from HOST:PORT")
	}
	if err := checkLiveFlags(c); err != nil {
		return err
	}
	var skips skipped
	wanted, err := readImportSource(c, &skips)
	if err != nil {
		return err
	}
	ctx, kafka, done, err := connectGroups(c)
	if err != nil {
		return err
	}
	defer done()
	if c.String("from") != "" {
		if wanted, err = kafka.dropMissingPartitions(ctx, wanted, &skips); err != nil {
			return err
		}
	}
	if err := waitUntilEmpty(ctx, c, kafka, slices.Sorted(maps.Keys(byGroup(wanted)))...); err != nil {
		return err
	}
	return applyPositions(ctx, c, kafka, wanted, fromImport, &skips)
}

// readImportSource reads the positions to import from --from or from FILE.
func readImportSource(c *subcommand.Invocation, skips *skipped) ([]position, error) {
	patterns := c.StringSlice("group")
	if from := c.String("from"); from != "" {
		ctx, stop := c.Interruptible()
		defer stop()
		source, err := newClient(remote.ConnectWithFile(ctx, c, "--from", from))
		if err != nil {
			return nil, err
		}
		defer source.Close()
		all, err := source.fetchPositions(ctx, patterns, skips, c.Progress("groups read"))
		return all, cmp.Or(err, ctx.Err()) // the caller's context will not see this signal
	}
	path, format := c.Args[0], c.String("format")
	if format == "" && strings.HasSuffix(path, ".json") {
		format = "json"
	}
	if err := settings.OneOf(format, "", "csv", "json", "bytes"); err != nil {
		return nil, exit.UsageError(fmt.Errorf("--format %q: must be csv, json or bytes", format))
	}
	path, content, err := c.ReadFile(path)
	if err != nil {
		return nil, err
	}
	defaultGroup := ""
	if len(patterns) == 1 && !hasWildcard(patterns[0]) {
		defaultGroup = patterns[0]
	}
	rows, uncommittedRows, err := offsetfile.Read(path, content, format, defaultGroup)
	if err != nil {
		return nil, err
	}
	var all []position
	for _, r := range rows {
		all = append(all, position{
			Group: r.Group, Topic: r.Topic, Partition: r.Partition, Offset: r.Offset, Metadata: r.Metadata,
			fileLine: r.FileLine,
		})
	}
	phrase.Fprintf(c.Stdout, "%s: %s in %s",
		path, phrase.Quantity(len(all), "row"), phrase.Quantity(len(byGroup(all)), "group"))
	if uncommittedRows > 0 {
		phrase.Fprintf(c.Stdout, "; ignored %s without an offset", phrase.Quantity(uncommittedRows, "more row"))
	}
	before := len(all)
	all = slices.DeleteFunc(all, func(p position) bool {
		return strings.HasPrefix(p.Group, settings.InternalGroupPrefix)
	})
	if len(all) < before {
		// Kafka's tools list the internal groups too.
		phrase.Fprintf(c.Stdout, "; ignored %s of the sidecars' internal groups",
			phrase.Quantity(before-len(all), "row"))
	}
	unmatched := unmatchedPatterns(patterns, slices.Collect(maps.Keys(byGroup(all))), path, "")
	all = slices.DeleteFunc(all, func(p position) bool { return !matchesAny(patterns, p.Group) })
	if len(patterns) > 0 {
		phrase.Fprintf(c.Stdout, "; %d selected by --group", len(all))
	}
	fmt.Fprintln(c.Stdout)
	if len(all) == 0 {
		return nil, cmp.Or(unmatched.totalFailure(), fmt.Errorf("%s contains no offsets", path))
	}
	*skips = append(*skips, unmatched...)
	return all, nil
}

func hasWildcard(pattern string) bool { return strings.ContainsAny(pattern, "*?") }

func matchesAny(patterns []string, group string) bool {
	return len(patterns) == 0 || slices.ContainsFunc(patterns, func(p string) bool { return ownership.Matches(p, group) })
}

// unmatchedPatterns reports the patterns that match no group, each with a spelling suggestion or else with hint.
func unmatchedPatterns(patterns, groups []string, where, hint string) (reported skipped) {
	for _, pattern := range patterns {
		if !slices.ContainsFunc(groups, func(name string) bool { return ownership.Matches(pattern, name) }) {
			reported.add("--group "+phrase.ShellQuote(pattern),
				fmt.Errorf("%s has no matching group%s", where, cmp.Or(phrase.DidYouMean(pattern, groups), hint)))
		}
	}
	return reported
}

// fetchPositions returns the committed offsets of the groups that match patterns.
func (k *kafkaClient) fetchPositions(
	ctx context.Context, patterns []string, skips *skipped, progress func(done, of int),
) (all []position, err error) {
	listed, complete, err := k.listCandidates(ctx, patterns, skips)
	if err != nil {
		return nil, err
	}
	maps.DeleteFunc(listed, func(name string, g kadm.ListedGroup) bool {
		return g.ProtocolType == "share" || strings.HasPrefix(name, settings.InternalGroupPrefix)
	})
	if complete {
		unmatched := unmatchedPatterns(patterns, listed.Groups(), k.Label,
			"; a sidecar lists only groups that have been used through the sidecars")
		if len(patterns) > 0 && len(unmatched) == len(patterns) {
			return nil, unmatched.totalFailure()
		}
		*skips = append(*skips, unmatched...)
	}
	maps.DeleteFunc(listed, func(name string, _ kadm.ListedGroup) bool { return !matchesAny(patterns, name) })

	ids := listed.Groups()
	committed := make([]kadm.OffsetResponses, len(ids))
	errs := make([]error, len(ids))
	err = k.ReadGroups(ctx, listed, progress, func(i int, coordinator api.Upstream) {
		committed[i], errs[i] = k.CommittedOffsetsFrom(ctx, coordinator, ids[i])
	})
	if err != nil {
		return nil, err
	}

	for i, id := range ids {
		if errs[i] != nil {
			skips.add(phrase.Group(id), errs[i])
		}
		for _, o := range committed[i].Sorted() {
			all = append(all, position{
				Group: id, Topic: o.Topic, Partition: o.Partition, Offset: o.At, Metadata: o.Metadata,
			})
		}
	}
	return all, nil
}

// listCandidates lists at least the groups that match patterns. Groups that are named in full need only their own
// brokers.
func (k *kafkaClient) listCandidates(
	ctx context.Context, patterns []string, skips *skipped,
) (_ kadm.ListedGroups, complete bool, _ error) {
	if len(patterns) > 0 && !slices.ContainsFunc(patterns, hasWildcard) {
		listed, _, err := k.FindGroups(ctx, patterns...)
		if err != nil || remote.ListsAll(listed, patterns) {
			return listed, true, err
		}
	}
	return k.allGroups(ctx, skips)
}
