package subcommand

import (
	"encoding/json"
	"fmt"
	"io"

	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/urfave/cli/v2"
)

// viewOutputFlag is --output for subcommands that show a response of the admin API.
var viewOutputFlag = []cli.Flag{&cli.StringFlag{
	Name:    "output",
	Aliases: []string{"o"},
	Value:   "table",
	Usage:   "output `FORMAT`: table, json or yaml; also csv for lists of groups and offsets",
}}

// OutputFlag is --output for subcommands that compute their own result.
var OutputFlag = []cli.Flag{&cli.StringFlag{
	Name:    "output",
	Aliases: []string{"o"},
	Value:   "table",
	Usage:   "output `FORMAT`: table or json",
}}

// OutputFormat returns the value of --output, which must be one of formats.
func OutputFormat(c *Invocation, formats ...string) (string, error) {
	output := c.String("output")
	if err := settings.OneOf(output, formats...); err != nil {
		return "", exit.UsageError(fmt.Errorf("--output %q: %w", output, err))
	}
	return output, nil
}

// Show writes value as JSON if output is "json", and otherwise calls table.
func (c *Invocation) Show(output string, value any, table func(io.Writer) error) error {
	if output != "json" {
		return table(c.Stdout)
	}
	text, err := json.MarshalIndent(value, "", "  ")
	if err == nil {
		_, err = c.Stdout.Write(append(phrase.EscapeJSON(text), '\n'))
	}
	return err
}

// DataOutput returns the writer for CSV on stdout. CSV has no escapes, so a file or pipe gets names unchanged and can
// be imported again. Only on a terminal are control characters escaped.
func (c *Invocation) DataOutput() io.Writer {
	if IsTerminal(c.Stdout) {
		return escaper{c.Stdout}
	}
	return c.Stdout
}

// escaper escapes control characters. It may also escape a multi-byte character that is split between two writes.
type escaper struct{ io.Writer }

func (e escaper) Write(p []byte) (int, error) {
	_, err := io.WriteString(e.Writer, phrase.EscapeLines(string(p)))
	return len(p), err
}

// ExecuteFlag is --execute, for subcommands that default to a dry run.
var ExecuteFlag = []cli.Flag{&cli.BoolFlag{Name: "execute", Usage: "apply the change; the default is a dry run"}}

// DryRunNotice returns the last sentence of a dry run. pending means that --execute would change something.
func DryRunNotice(pending bool) string {
	if pending {
		return "Nothing was changed; add --execute to apply."
	}
	return "Nothing was changed."
}
