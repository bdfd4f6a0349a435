package groups

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/keysearch"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/production"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/urfave/cli/v2"
)

var saveFlag = []cli.Flag{&cli.StringFlag{
	Name:  "save",
	Usage: "before seeking, add the offsets that are skipped to the range file `FILE`, for 'backfill'",
}}

// parseSaveFlag returns the value of --save, or "". It fails if that file cannot take the group's ranges.
func parseSaveFlag(c *subcommand.Invocation, id string) (path string, err error) {
	if !c.IsSet("save") {
		return "", nil
	}
	path = c.String("save")
	if path == "" || path[0] == '-' {
		return "", c.UsageError(fmt.Sprintf("--save %q: expected the name of a file", path))
	}
	if err := phrase.CheckFilledIn(path); err != nil {
		return "", exit.UsageError(fmt.Errorf("--save: %w", err))
	}
	if _, err := rangefile.Widened(path, rangefile.File{Group: id}); err != nil {
		return "", exit.UsageError(fmt.Errorf("--save: %w; choose another file", err))
	}
	return path, nil
}

// emptyPartitions returns the partitions that the group reads, but in which it has no offset, for a seek of --all-topics that
// is saved. It fails if one has records: a consumer that starts at the newest record would skip them, and no file would have them.
func emptyPartitions(ctx context.Context, c *subcommand.Invocation, client *sidecars.Client) (empty selection, err error) {
	reader := productionClient(ctx, c, client)
	state, err := reader.Read(ctx)
	if err != nil {
		return nil, err
	}
	uncommitted, err := reader.Uncommitted(ctx, state)
	if err != nil {
		return nil, err
	}
	lacking := production.WithRecords(uncommitted)
	if len(lacking) == 0 {
		for _, u := range uncommitted {
			empty.add(u.Topic, u.Index)
		}
		return empty, nil
	}

	var partitions, topics selection
	for _, p := range slices.Concat(lacking, slices.Collect(maps.Keys(state.Offsets))) {
		partitions.add(p.Topic, p.Index)
	}
	for _, topic := range partitions.topics() {
		topics.add(topic, group.AllPartitions)
	}
	return nil, fmt.Errorf("--save: group %s has no offset in %s, which --all-topics would neither move nor save. To save "+
		"those from their oldest records, replace --all-topics with %s. No offset was changed",
		phrase.Group(reader.Group), production.ListPartitions(lacking), topicText(topics...))
}

// savedSkips is the file of 'groups seek --save'. It is on disk before any offset changes, so that the file and the
// group together cover every offset wherever the command is interrupted.
//
// It is nil without --save and in a dry run. Its methods then do nothing.
type savedSkips struct {
	*reset
	// logs has each partition of the seek as a range from the start of its log.
	logs map[group.Partition]rangefile.Range
	file rangefile.File
	// added has the ranges of this seek.
	added rangefile.Ranges
	// earlier has the ranges that the file had before.
	earlier rangefile.Ranges
	// hasKeys is set if one of the added records is known to have a key.
	hasKeys bool
	// isNarrowed is set once dropCommitted has taken offsets out of the file.
	isNarrowed bool
}

// saveSkips saves what the changes are going to skip. In a dry run, it only prints what it would save.
func (r *reset) saveSkips(ctx context.Context, changes []offsets.Change) (*savedSkips, error) {
	c := r.invocation
	k := r.client.Kafka
	if r.options.save == "" {
		return nil, nil
	}
	s := &savedSkips{reset: r, logs: map[group.Partition]rangefile.Range{}}
	if err := s.readLogs(ctx, k, changes); err != nil {
		return nil, fmt.Errorf("--save: %w; no offset was changed", err)
	}

	widen, verb := rangefile.Widened, "Would save"
	if s.options.execute {
		widen, verb = rangefile.Add, "Saved"
	}
	added := s.skippedBy(changes)
	if err := refuseFinished(s.options.save, added); err != nil {
		return nil, exit.UsageError(fmt.Errorf("--save: %w; choose a new name for the file. No offset was changed", err))
	}
	s.warnOfKeys(ctx, k, added.Ranges)
	before, err := rangefile.Widened(s.options.save, rangefile.File{Group: added.Group})
	if err != nil {
		return nil, fmt.Errorf("--save: %w; no offset was changed", err)
	}
	s.earlier = before.Ranges
	file, err := widen(s.options.save, added)
	if err != nil {
		return nil, fmt.Errorf("--save: %w; no offset was changed", err)
	}
	s.file = file
	s.added = added.Ranges
	s.result.Saved = s.added.ForOutput()

	var besides string
	if earlier := file.Ranges.Count() - added.Ranges.Count(); earlier > 0 {
		besides = fmt.Sprintf(", which already has %d more", earlier)
	}
	phrase.Fprintf(c.Stdout, "%s the offsets of %s to %s%s.\n",
		verb, describeRanges(added.Ranges), s.options.save, besides)
	if !s.options.execute {
		return nil, nil
	}

	// The container may be gone before the seek ends. The prefix keeps this copy apart from the one at the end.
	if isInContainer(c) {
		var line bytes.Buffer
		_ = json.Compact(&line, file.Encode())
		fmt.Fprintf(c.Stderr, "%s%s\n", rangefile.PrintedPrefix, &line)
	}
	return s, nil
}

// refuseFinished returns an error if a backfill of the file at path would take some of the added offsets for finished.
func refuseFinished(path string, added rangefile.File) error {
	file, err := rangefile.Widened(path, added)
	if err != nil {
		return err
	}

	// A backfill refuses a list that it cannot read, so that hides nothing.
	done, _ := rangefile.ReadDone(rangefile.DonePath(path), file)
	if again := added.Ranges.Intersect(done); len(again) > 0 {
		return fmt.Errorf("%s lists %v as finished, so a backfill would leave them out", rangefile.DonePath(path), again)
	}
	return nil
}

// warnOfKeys warns if a backfill by offset would refuse some ranges, or may.
func (s *savedSkips) warnOfKeys(ctx context.Context, k *remote.Kafka, ranges rangefile.Ranges) {
	c := s.invocation
	search, _ := keysearch.Search(ctx, k, ranges) // the seek fails too if it is interrupted
	var problem string
	switch {
	case search.Found != nil:
		s.hasKeys = true
		problem = fmt.Sprintf("%v, so a backfill of this file needs --any-order", search.Found)
	case search.Unread > 0:
		problem = fmt.Sprintf("%s of the records were not searched for keys. If one has a key, a backfill of this file "+
			"needs --any-order", phrase.Thousands(search.Unread))
	default:
		return
	}

	// After the seek, the group's backlog lacks these records.
	ordered := fmt.Sprintf("do not seek, but use 'backfill --group %s --by-key'", phrase.ShellQuote(c.Args[0]))
	if s.options.execute {
		ordered = fmt.Sprintf("use 'backfill %s --by-key', which prints the seeks that move the group back, or 'groups undo'",
			phrase.ShellQuote(s.options.save))
	}
	c.Warnf("--save: %s, with which an old record can overwrite a newer one. To keep each key in order, %s\n", problem, ordered)
}

// isInContainer reports whether the command runs in our image, or in any that Kubernetes, Docker or Podman has started.
func isInContainer(c *subcommand.Invocation) bool {
	isSet := func(name string) bool {
		_, ok := c.Lookup(name)
		return ok
	}
	exists := func(path string) bool {
		_, err := os.Stat(path)
		return err == nil
	}
	return slices.ContainsFunc([]string{settings.ContainerVariable, "KUBERNETES_SERVICE_HOST", "container"}, isSet) ||
		slices.ContainsFunc([]string{"/.dockerenv", "/run/.containerenv"}, exists)
}

// readLogs fills in logs, and warns where a range cannot start at the committed offset.
func (s *savedSkips) readLogs(ctx context.Context, k *remote.Kafka, changes []offsets.Change) error {
	if len(changes) == 0 {
		return nil
	}
	names := offsets.TopicsOf(offsets.NewPositions(changes))
	topics, err := k.DescribeTopics(ctx, names)
	if err != nil {
		return err
	}
	startOf, err := k.ListOffsets(ctx, remote.LogStart, names...)
	if err != nil {
		return err
	}

	var warnings offsets.Skipped
	for _, c := range changes {
		start, err := startOf(c.Topic, c.Partition)
		if err != nil {
			return fmt.Errorf("%s: %w", phrase.Partition(c.Topic, c.Partition), err)
		}
		s.logs[c.TopicPartition()] = rangefile.Range{
			Topic: c.Topic, TopicID: rangefile.TopicID(topics[c.Topic].ID), Partition: c.Partition, Start: start,
		}

		switch {
		case c.OldOffset < 0 && start < c.Offset:
			warnings.AddPartition(c.Position, "no offset is committed, so the range starts with the oldest record")
		case c.OldOffset >= 0 && c.OldOffset < start:
			warnings.AddPartition(c.Position, "Kafka has already deleted offsets %d to %d", c.OldOffset, start-1)
		}
	}
	if len(warnings) > 0 {
		text := warnings.List("--save:").Error()
		fmt.Fprintln(s.invocation.Stderr, "warning:", text)
		s.invocation.AddWarning(text)
	}
	return nil
}

func (s *savedSkips) skippedBy(changes []offsets.Change) rangefile.File {
	file := rangefile.File{Group: s.invocation.Args[0], Origin: rangefile.FromSeek, Note: datedNote("skipped by groups seek")}
	for _, c := range changes {
		r := s.logs[c.TopicPartition()]
		r.Start = max(r.Start, c.OldOffset)
		r.Stop = c.Offset
		file.Ranges = append(file.Ranges, r)
	}
	return file
}

// widen saves more if a live seek has replaced lower offsets than those that were committed before it.
func (s *savedSkips) widen(done []offsets.Change) error {
	if s == nil {
		return nil
	}
	more := s.skippedBy(done)
	missing := more.Ranges.Subtract(s.file.Ranges)
	if len(missing) == 0 {
		return nil
	}

	file, err := rangefile.Add(s.options.save, more)
	if err != nil {
		return fmt.Errorf("--save: %w; the seek has also skipped %v, so add that to the file", err, missing)
	}
	s.file = file
	s.added = s.added.Union(missing)
	s.result.Saved = s.added.ForOutput()

	if err := refuseFinished(s.options.save, more); err != nil {
		return fmt.Errorf("--save: %w, but the seek has skipped them again; delete that list", err)
	}
	return nil
}

// printNextStep prints how to process the file.
func (s *savedSkips) printNextStep(ctx context.Context) {
	if s == nil {
		return
	}
	c := s.invocation
	hasRanges := s.file.Ranges.Count() > 0
	if hasRanges {
		phrase.Fprintf(c.Stdout, "\n%s has %s. Once skipped, they do not count as lag, and only a backfill processes them.\n",
			s.options.save, describeRanges(s.file.Ranges))
	}

	// A container can be replaced at any time, and may have no tools with which to copy a file out of it.
	if (hasRanges || s.isNarrowed) && isInContainer(c) {
		fmt.Fprintf(c.Stdout, "That file is in the container, so keep this copy:\n%s", s.file.Encode())
	}

	if !hasRanges {
		return
	}
	split := suggestedWorkers
	if s.noteBadRecord() {
		split = []string{"--workers", "1"}
		if s.hasKeys {
			split = append(split, "--any-order")
		}
	}
	printBackfillCommand(ctx, c, s.client, c.Stdout, s.options.save, split...)
}
