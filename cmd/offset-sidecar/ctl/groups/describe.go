package groups

import (
	"cmp"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"strconv"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/observe"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// groupsDescribe implements 'groups describe'.
func groupsDescribe(c *subcommand.Invocation) error {
	if _, err := groupArg(c); err != nil {
		return err
	}

	var r report.Report
	table := func(w io.Writer) error { return admin.WriteGroup(w, &r) }
	rows := func(w *csv.Writer) { writeOffsetsCSV(w, &r) }

	err := remote.Show(c, reportFetcher(c, api.GroupView, describeFromBroker), &r, table, rows)
	if errors.As(err, new(remote.NoGroupError)) {
		return fmt.Errorf("%w\nIf it was deleted, look for its commits with: %s", err, readingCommand(c, "history", c.Args[0]))
	}
	return err
}

func writeOffsetsCSV(w *csv.Writer, r *report.Report) {
	_ = w.Write([]string{"group", "topic", "partition", "offset", "end", "lag", "status"})
	for _, o := range r.Offsets {
		partition := strconv.Itoa(int(o.Partition))
		phrase.WriteCSV(w, r.Group, o.Topic, partition, csvInt(&o.Offset), csvInt(o.End), csvInt(o.Lag), o.Status)
	}
}

// csvInt formats n for CSV. An unknown value, nil or negative, is empty.
func csvInt(n *int64) string {
	if n == nil || *n < 0 {
		return ""
	}
	return strconv.FormatInt(*n, 10)
}

// groupsExplain implements 'groups explain'.
func groupsExplain(c *subcommand.Invocation) error {
	if _, err := groupArg(c); err != nil {
		return err
	}
	watching, err := newWatch(c, observe.DefaultLimit)
	if err != nil {
		return err
	}

	var r report.Report
	text := func(w io.Writer) error {
		if c.Bool("verbose") {
			admin.WriteExplanation(w, &r)
		} else {
			admin.WriteVerdict(w, &r)
		}
		return nil
	}
	assess := func() remote.Assessment { return assessGroup(&r) }
	err = remote.ShowChecked(c, reportFetcher(c, api.GroupView, watching.explain), &r, text, nil, assess)
	return cmp.Or(err, watching.err())
}
