package ctl

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/verb"
	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/phrase"
	"github.com/urfave/cli/v2"
)

// A group that has members is not put elsewhere. One that was killed is a member until its session time-out is over.

const askMembersEvery = 250 * time.Millisecond

var waitFlag = []cli.Flag{&cli.DurationFlag{Name: "wait", Usage: "with --execute, wait up to `TIME`, such as 1m, for the group to become empty; killed consumers remain members until their session times out"}}

// awaitEmpty returns when groups have no members, or --wait is over: who is left then is told by what comes next.
func awaitEmpty(ctx context.Context, c *verb.Line, k *kafkaClient, groups ...string) error {
	if k.waited = c.Duration("wait"); k.waited <= 0 || !c.Bool("execute") {
		k.waited = 0
		return nil
	}
	listed, _, err := k.groups(ctx, &skipped{})
	if err != nil {
		return err
	}
	until := time.Now().Add(k.waited)
	for _, name := range groups {
		group, told := listed[name], false
		for group.Group = name; time.Now().Before(until); {
			members, err := k.members(ctx, group)
			if err != nil || len(members) == 0 || len(placeholders(members)) == len(members) {
				break
			}
			if !told {
				told = true
				phrase.Fprintf(c.Stderr, "waiting for up to %v until %s has no members; now it has %s, %s\n", k.waited, phrase.Group(name), phrase.Quantity(len(members), "member"), nameMembers(members))
			}
			select {
			case <-ctx.Done():
				return errors.New("interrupted; nothing was changed")
			case <-time.After(askMembersEvery):
			}
		}
	}
	return nil
}

// whyInUse says who keeps a group from being put elsewhere. If they were killed that has an end.
func (k *kafkaClient) whyInUse(id string, members []member) error {
	if holders := placeholders(members); len(holders) == len(members) {
		return fmt.Errorf("it is held by the sidecars of the cluster %s, which write its offsets here: do it there instead (--bootstrap, with the address of one of them)", phrase.Escape(holders[0]))
	}
	runs, left := k.listen(id, members)
	text := fmt.Sprintf("it has %s, %s: stop its consumers first", phrase.Quantity(len(members), "member"), nameMembers(members))
	switch {
	case runs:
	case left == 0:
		text += ". One that was killed is removed when its session.timeout.ms is over, mostly after 45s: try again then, or now with --execute --wait 1m"
	default:
		enough := (left.Truncate(10*time.Second) + 20*time.Second).String()
		text += fmt.Sprintf(". If they were killed, they are removed by %s, in %v: try again then, or now with --execute --wait %s",
			time.Now().Add(left).Format("15:04:05Z07:00"), left.Round(time.Second), strings.Replace(enough, "m0s", "m", 1))
	}
	return errors.New(text)
}

// listen has the sidecar of this environment say when it last heard from members, if they are its own: Kafka's protocol has no word for
// that. Runs says that one was heard from while we waited, left is the time until all are removed if they are silent.
func (k *kafkaClient) listen(id string, members []member) (runs bool, left time.Duration) {
	r := coordinator.Report{}
	if admin.FetchJSON(k.admin, "/groups/?format=json&group="+url.QueryEscape(id), &r) != nil {
		return false, 0
	}
	for i := range members {
		for _, m := range r.Members {
			if m.ID != members[i].id || m.Heard.IsZero() {
				continue
			}
			silent := max(0, r.Now.Sub(m.Heard))
			members[i].silent = fmt.Sprintf(" (last heard from %v ago)", silent.Round(time.Second))
			runs = runs || silent < k.waited
			left = max(left, time.Duration(m.SessionTimeout)*time.Millisecond-silent)
		}
	}
	return runs, left
}
