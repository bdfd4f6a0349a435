package groups

import (
	"context"
	"errors"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
)

// The sidecars execute a live seek, a pause or a resume on their own. The CLI sends the command, and then only watches.

const (
	defaultControlWait = 2 * time.Minute
	memberPollInterval = 250 * time.Millisecond
)

// controlWait returns how long to wait for the members to follow a command.
func controlWait(c *subcommand.Invocation) time.Duration {
	if c.IsSet("wait") {
		return c.Duration("wait")
	}
	return defaultControlWait
}

// nextPoll sleeps until the next poll is due. It reports false if the command was interrupted. states are the last
// results of the poll, if it describes groups: those of large groups have megabytes, and are polled less often.
func nextPoll(ctx context.Context, states ...*group.Description) bool {
	const offsetsPerInterval = 2000
	offsets := 0
	for _, state := range states {
		offsets += len(state.Offsets)
	}
	return sleep.For(ctx, memberPollInterval*time.Duration(1+offsets/offsetsPerInterval))
}

// progress prints the state of a command as it changes.
type progress struct {
	invocation *subcommand.Invocation
	group      string
	// lastPrinted has the last line about each subject, so that a poll that finds nothing new prints nothing.
	lastPrinted map[string]string
	// impact collects the members that the text names.
	impact *memberImpact
	// risk is what warnOfSkipRisk has named.
	risk skipRisk
}

func newProgress(c *subcommand.Invocation, id string) progress {
	return progress{invocation: c, group: id, lastPrinted: map[string]string{}, impact: &memberImpact{Group: id}}
}

// announce prints text unless it is empty or the last one printed about the subject.
func (p *progress) announce(subject, text string) {
	if text == "" || text == p.lastPrinted[subject] {
		return
	}
	p.lastPrinted[subject] = text
	phrase.Fprintf(p.invocation.Stdout, "%s: %s\n", phrase.Group(p.group), text)
}

// announceWarning is announce for a warning.
func (p *progress) announceWarning(subject, text string) {
	if p.lastPrinted[subject] != "warning: "+text {
		p.invocation.AddWarning(text)
	}
	p.announce(subject, "warning: "+text)
}

// announceBlockers prints which members the command waits for.
func (p *progress) announceBlockers(d *group.Description) {
	if waiting := blockers(d); len(waiting) > 0 {
		p.announce("waiting", "waiting for "+memberNames(waiting)+", which is normal for a few seconds, or for one batch")
	}
}

// poll returns the group's state. It returns neither a state nor an error if the next poll may succeed.
func (p *progress) poll(ctx context.Context, client *sidecars.Client) (*group.Description, error) {
	d, err := client.State(ctx, p.group)
	switch {
	case sidecars.IsRefusal(err):
		return nil, errors.New("the sidecars no longer have the group: it was deleted, migrated or lost")
	case err != nil && ctx.Err() == nil:
		p.announce("error", err.Error()+"; retrying")
	}
	return d, nil
}
