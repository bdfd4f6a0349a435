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
)

// defaultTraceDuration applies if 'trace' is given no TIME.
const defaultTraceDuration = "60s"

// Trace implements 'trace'.
func Trace(c *subcommand.Invocation) error {
	if len(c.Args) < 1 || len(c.Args) > 2 {
		return exit.UsageError(errors.New("expected a GROUP and an optional duration, as in 'trace orders 60s'"))
	}
	var d time.Duration
	text := append(c.Args, defaultTraceDuration)[1]
	if err := settings.ParseDuration(&d, text, time.Second, admin.MaxTraceDuration); err != nil {
		return exit.UsageError(fmt.Errorf("%q %w", text, err))
	}
	return remote.Post(c, "/trace?"+url.Values{"group": {c.Args[0]}, "for": {d.String()}}.Encode())
}

// Status implements 'status'.
func Status(c *subcommand.Invocation) error {
	var s status.Sidecar
	return showAdminResource(c, "/status", &s, func(w io.Writer) error { return status.WriteSidecar(w, &s) })
}

// Members implements 'members'.
func Members(c *subcommand.Invocation) error {
	var s status.Members
	return showAdminResource(c, "/members", &s, func(w io.Writer) error { return status.WriteMembers(w, &s) })
}

// showAdminResource is remote.Show for a route of the admin API.
func showAdminResource(c *subcommand.Invocation, route string, into any, table func(io.Writer) error) error {
	return remote.Show(c, func() (remote.Response, error) { return remote.Get(c, route) }, into, table, nil)
}
