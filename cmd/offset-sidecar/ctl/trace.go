package ctl

import (
	"errors"
	"fmt"
	"net/url"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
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
	return adminPost(c, "/trace?"+url.Values{"group": {c.Args[0]}, "for": {d.String()}}.Encode())
}
