package local

import (
	"errors"
	"fmt"
	"io"
	"net/url"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/sidecar/status"
	"github.com/urfave/cli/v2"
)

// defaultTraceDuration applies if 'trace' is given no TIME.
const defaultTraceDuration = "60s"

// Trace implements 'trace'.
func Trace(c *subcommand.Invocation) error {
	query, err := traceQuery(c)
	return act(c, "/trace?"+query.Encode(), err)
}

func traceQuery(c *subcommand.Invocation) (url.Values, error) {
	if len(c.Args) < 1 || len(c.Args) > 2 {
		return nil, exit.UsageError(errors.New("expected a GROUP and an optional duration, as in 'trace orders 60s'"))
	}
	var d time.Duration
	text := append(c.Args, defaultTraceDuration)[1]
	if err := settings.ParseDuration(&d, text, time.Second, admin.MaxTraceDuration); err != nil {
		return nil, exit.UsageError(fmt.Errorf("%q %w", text, err))
	}
	return url.Values{"group": {c.Args[0]}, "for": {d.String()}}, nil
}

// Status returns the 'status' subcommand.
func Status(p *subcommand.Program) *cli.Command {
	return p.NewCommand("status", "show the status of the local sidecar and its cluster", showStatus, subcommand.ViewFlags(),
		remote.CheckFlag("no sidecar is active, a voter is down or not in sync, the sidecars disagree on their upstream "+
			"cluster or on --client-acls, or Kafka or mirroring has a problem"))
}

func showStatus(c *subcommand.Invocation) error {
	var s status.Sidecar
	table := func(w io.Writer) error { return status.WriteSidecar(w, &s) }
	assess := func() remote.Assessment { return remote.Assess(s.Troubles(), true) }
	return remote.ShowChecked(c, fetcher(c, "/status"), &s, table, nil, assess)
}

// Members implements 'members'.
func Members(c *subcommand.Invocation) error {
	var s status.Members
	return remote.Show(c, fetcher(c, "/members"), &s, func(w io.Writer) error { return status.WriteMembers(w, &s) }, nil)
}

func fetcher(c *subcommand.Invocation, route string) func() (remote.Response, error) {
	return func() (remote.Response, error) { return remote.Get(c, route) }
}
