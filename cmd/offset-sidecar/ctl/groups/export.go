package groups

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsetfile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// brokerProbeTimeout limits reachesBroker. It can be short, because the connection is already open.
const brokerProbeTimeout = 2 * time.Second

// groupsExport implements 'groups export'.
func groupsExport(c *subcommand.Invocation) error {
	format, err := formatOf(c, c.String("output"))
	if err != nil {
		return err
	}
	ctx, client, done, err := connect(c, sidecars.AdminIfNamed)
	if err != nil {
		return err
	}
	defer done()

	var skips offsets.Skipped
	all, err := exportPositions(ctx, c, client, &skips)
	if err != nil {
		return err
	}
	if format == "json" {
		all = dropNonUTF8Groups(all, &skips)
	}

	if c.String("output") == "" {
		return cmp.Or(writePositions(c.DataOutput(), format, all), skips.Err(len(all) > 0))
	}

	// An export that has failed entirely must not replace the previous backup with an empty file.
	if len(all) == 0 && len(skips) > 0 {
		return skips.TotalFailure()
	}

	if err := checkReplacement(ctx, c, client.Kafka, all); err != nil {
		return err
	}

	var content bytes.Buffer
	if err := writePositions(&content, format, all); err != nil {
		return err
	}
	if err := writeOutputFile(c.String("output"), content.Bytes()); err != nil {
		return fmt.Errorf("--output: %w", err)
	}

	phrase.Fprintf(c.Stdout, "Exported %s of %s to %s\n",
		phrase.Quantity(len(all), "offset"), phrase.Quantity(len(offsets.ByGroup(all)), "group"), c.String("output"))
	return skips.Err(len(all) > 0)
}

// checkReplacement returns an error if the export would replace a backup with nothing, or drop one of its groups that
// still has offsets. Sidecars that have started without data list only the groups that have used them since.
func checkReplacement(ctx context.Context, c *subcommand.Invocation, k *remote.Kafka, all []offsets.Position) error {
	path, old := regularFileAt(c.String("output"))
	if old == nil {
		return nil
	}

	// A file that is no backup may be replaced, and the write reports one that is not accessible.
	content, _ := os.ReadFile(path)
	rows, _, _ := offsetfile.Read(path, content, "", "")
	exported := offsets.ByGroup(all)
	isMissing := map[string]bool{}
	for _, row := range rows {
		if exported[row.Group] == nil && matchesAny(c.StringSlice("group"), row.Group) {
			isMissing[row.Group] = true
		}
	}

	refusal := func(why string) error {
		return fmt.Errorf("%s was not replaced, because %s. A sidecar lists only the groups that have used the "+
			"sidecars since they last started without data; for Kafka's groups, set --bootstrap to the upstream "+
			"cluster. To export anyway, remove the file or choose another", c.String("output"), why)
	}
	if len(all) == 0 && len(rows) > 0 {
		return refusal(k.Label + " has no offsets to export")
	}
	for _, id := range slices.Sorted(maps.Keys(isMissing)) {
		if mayHaveOffsets(ctx, k, id) {
			return refusal("the export lacks its group " + phrase.Group(id) + ", which may still have offsets")
		}
	}
	return nil
}

// mayHaveOffsets reports whether a group has offsets in topics that exist, or cannot be read. For a group that it does
// not list, a sidecar returns those of the upstream cluster.
func mayHaveOffsets(ctx context.Context, k *remote.Kafka, id string) bool {
	committed, err := k.CommittedOffsets(ctx, id)
	if err != nil || len(committed) == 0 {
		return err != nil
	}
	existing, err := offsets.DropMissingPartitions(ctx, k, offsets.PositionsOf(id, committed), new(offsets.Skipped))
	return err != nil || len(existing) > 0
}

// dropNonUTF8Groups removes the positions whose group id JSON would alter, so that an import would miss the group.
func dropNonUTF8Groups(all []offsets.Position, skips *offsets.Skipped) (kept []offsets.Position) {
	for _, p := range all {
		if !utf8.ValidString(p.Group) {
			skips.AddPartition(p, "the group id is not valid UTF-8, which JSON requires; use --format csv")
			continue
		}
		kept = append(kept, p)
	}
	return kept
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

func writePositions(w io.Writer, format string, all []offsets.Position) error {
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
func exportPositions(
	ctx context.Context, c *subcommand.Invocation, client *sidecars.Client, skips *offsets.Skipped,
) ([]offsets.Position, error) {
	patterns := c.StringSlice("group")
	progress := c.Progress("groups read")

	// An interrupted probe is no sign of an outage. The fetch then reports the interruption.
	if reachesBroker(ctx, client.Kafka) || ctx.Err() != nil {
		all, err := fetchPositions(ctx, client, patterns, skips, progress)
		if err != nil {
			return nil, err
		}

		// A sidecar keeps the offsets of a deleted topic for a while.
		return offsets.DropMissingPartitions(ctx, client.Kafka, all, skips)
	}

	skips.Add("groups whose offsets are kept upstream, and changes made directly in Kafka",
		errors.New("the upstream cluster is unreachable, so these are the offsets that the sidecars have stored"))
	stored, err := client.Kafka.WithClientID(api.StoredOffsetsClientID)
	if err != nil {
		return nil, err
	}
	defer stored.Close()
	return fetchPositions(ctx, sidecars.New(stored), patterns, skips, progress)
}

// reachesBroker reports whether a request that a sidecar always forwards gets a response.
func reachesBroker(ctx context.Context, k *remote.Kafka) bool {
	ctx, cancel := context.WithTimeout(ctx, brokerProbeTimeout)
	defer cancel()
	_, err := k.Raw.AskSeed(ctx, kmsg.NewPtrListOffsetsRequest())
	return err == nil
}

// fetchPositions returns the committed offsets of the groups that match patterns.
func fetchPositions(
	ctx context.Context, client *sidecars.Client, patterns []string, skips *offsets.Skipped, progress func(done, of int),
) (all []offsets.Position, err error) {
	listed, err := listMatching(ctx, client, patterns, skips)
	if err != nil {
		return nil, err
	}

	ids := listed.Groups()
	committed := make([]kadm.OffsetResponses, len(ids))
	errs := make([]error, len(ids))
	err = client.Kafka.ReadGroups(ctx, listed, progress, func(i int, coordinator api.Upstream) {
		committed[i], errs[i] = client.Kafka.CommittedOffsetsFrom(ctx, coordinator, ids[i])
	})
	if err != nil {
		return nil, err
	}

	for i, id := range ids {
		if errs[i] != nil {
			skips.AddGroup(id, errs[i])
		}
		all = append(all, offsets.PositionsOf(id, committed[i])...)
	}
	return all, nil
}
