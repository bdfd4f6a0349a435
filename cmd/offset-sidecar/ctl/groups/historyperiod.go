package groups

import (
	"fmt"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/urfave/cli/v2"
)

func historyPeriodFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "since", Usage: "show only commits at or after `TIME`: " + phrase.TimeHelp},
		&cli.StringFlag{Name: "until", Usage: "show only commits at or before `TIME`"},
	}
}

// historyPeriod is what --since and --until select. Both are inclusive, and zero if they are not set.
type historyPeriod struct{ since, until time.Time }

func parseHistoryPeriod(c *subcommand.Invocation) (period historyPeriod, err error) {
	if err := checkClockTimes(c, "since", "until"); err != nil {
		return period, err
	}

	now := time.Now()
	parse := func(flag string) (time.Time, error) {
		if c.String(flag) == "" {
			return time.Time{}, nil
		}
		at, err := phrase.ParseTime(c.String(flag), now)
		if err != nil {
			return at, exit.UsageError(fmt.Errorf("--%s: %w", flag, err))
		}
		return at.Truncate(time.Millisecond), nil
	}

	if period.since, err = parse("since"); err != nil {
		return period, err
	}
	if period.until, err = parse("until"); err != nil {
		return period, err
	}
	if !period.until.IsZero() && period.until.Before(period.since) {
		return period, exit.UsageError(fmt.Errorf("--until (%s) is before --since (%s)",
			phrase.ExactTime(period.until), phrase.ExactTime(period.since)))
	}
	return period, nil
}

// describe returns the bounds that are set, or "".
func (p historyPeriod) describe() string {
	var bounds []string
	if !p.since.IsZero() {
		bounds = append(bounds, "since "+phrase.ExactTime(p.since))
	}
	if !p.until.IsZero() {
		bounds = append(bounds, "until "+phrase.ExactTime(p.until))
	}
	return strings.Join(bounds, ", ")
}
