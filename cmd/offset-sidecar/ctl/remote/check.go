package remote

import (
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/urfave/cli/v2"
)

// CheckFlag returns --check. trouble says what it looks for.
func CheckFlag(trouble string) []cli.Flag {
	return []cli.Flag{&cli.BoolFlag{Name: "check", Usage: fmt.Sprintf("exit with %d if %s", exit.Trouble, trouble)}}
}

// Assessment starts the JSON of the subcommands that have --check, with or without that flag.
type Assessment struct {
	// `trouble` if somebody has to act, which is when --check exits with 5. Otherwise `ok`, or `unknown` while a status has
	// not been measured.
	Health   string   `json:"health"`
	Troubles []string `json:"troubles"` // A line for each thing that is wrong.
}

// Assess returns the assessment for some troubles. isComplete means that nothing unknown could be another.
func Assess(troubles []string, isComplete bool) Assessment {
	switch {
	case len(troubles) > 0:
		return Assessment{Health: "trouble", Troubles: troubles}
	case !isComplete:
		return Assessment{Health: "unknown", Troubles: []string{}}
	}
	return Assessment{Health: "ok", Troubles: []string{}}
}

// ShowChecked is like [Show], and adds to JSON and YAML what assess makes of the decoded response. With --check, trouble
// is an error that carries [exit.Trouble].
func ShowChecked(
	c *subcommand.Invocation, fetch func() (Response, error),
	into any, table func(io.Writer) error, rows func(*csv.Writer), assess func() Assessment,
) error {
	var found Assessment
	fetchAndAssess := func() (Response, error) {
		resp, err := fetch()
		if err == nil {
			err = resp.Decode(into)
		}
		if err != nil {
			return resp, err
		}
		found = assess()
		return resp.prepend(found)
	}
	if err := Show(c, fetchAndAssess, &struct{}{}, table, rows); err != nil || !c.Bool("check") {
		return err
	}

	if found.Health == "unknown" {
		fmt.Fprintln(c.Stderr, "warning: --check has found no trouble, but not every status is known")
	}
	if len(found.Troubles) == 0 {
		return nil
	}
	return exit.WithCode(exit.Trouble, errors.New("--check has found trouble: "+phrase.ShortList(found.Troubles, " and ")))
}

// prepend returns a JSON object with the keys of another in front. Unlike decoding and encoding it, that keeps the keys
// that only a newer sidecar knows.
func (a Response) prepend(value any) (Response, error) {
	first, err := ResponseOf(a.label, value)
	opening := bytes.TrimSuffix(first.body, []byte("\n}\n"))
	rest := bytes.TrimPrefix(a.body, []byte("{"))
	return Response{a.label, slices.Concat(opening, []byte(","), rest)}, err
}
