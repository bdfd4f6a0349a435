package groups

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/urfave/cli/v2"
)

// Without --live, offsets can be changed only while a group is empty. A killed consumer remains a member until its
// session times out.

const memberPollInterval = 250 * time.Millisecond

var waitFlag = []cli.Flag{&cli.DurationFlag{
	Name: "wait",
	Usage: "with --execute, wait up to `TIME`, such as 1m, for the group to become empty; " +
		"killed consumers remain members until their session times out",
}}

// waitUntilEmpty waits until the groups have no members or --wait expires. Expiry is not an error: the next step
// reports the remaining members.
func waitUntilEmpty(ctx context.Context, c *subcommand.Invocation, k *kafkaClient, groups ...string) error {
	if k.waitLimit = c.Duration("wait"); k.waitLimit <= 0 || !c.Bool("execute") || c.Bool("live") {
		k.waitLimit = 0
		return nil
	}
	listed, _, err := k.FindGroups(ctx, groups...)
	if err != nil {
		return err
	}
	until := time.Now().Add(k.waitLimit)
	for _, name := range groups {
		group, reported := listed[name], false
		for group.Group = name; time.Now().Before(until); {
			members, err := k.Members(ctx, group)
			if err != nil || len(members) == 0 || len(remote.ClaimingClusters(members)) == len(members) {
				break
			}
			if !reported {
				reported = true
				phrase.Fprintf(c.Stderr, "waiting up to %v for group %s to become empty; it has %s, %s\n",
					k.waitLimit, phrase.Group(name), phrase.Quantity(len(members), "member"),
					remote.FormatMembers(members))
			}
			if !nextPoll(ctx) {
				return errors.New("interrupted; nothing was changed")
			}
		}
	}
	return nil
}

// liveHint returns the advice to add --live, if the subcommand has that flag and the sidecars would accept the seek.
func (k *kafkaClient) liveHint(ctx context.Context, c *subcommand.Invocation, p position) string {
	if c.Value("live") != false {
		return ""
	}
	seek := &group.Command{
		ID: rand.Text(), Action: group.SeekAction, DeadlineMillis: int32(group.DefaultSeekDeadline.Milliseconds()),
		Targets: []group.Target{{Topic: p.Topic, Partition: p.Partition, Offset: p.Offset}},
	}
	if _, err := k.control(ctx, p.Group, seek, true); err != nil {
		return ""
	}
	return "add --live to keep them running, or "
}

// inUseError returns an error that names a group's members and, if they may have been killed, when they will expire.
func (k *kafkaClient) inUseError(
	ctx context.Context, c *subcommand.Invocation, id string, members []remote.Member, hint string,
) error {
	if claimants := remote.ClaimingClusters(members); len(claimants) == len(members) {
		return fmt.Errorf("the group is claimed by sidecar cluster %s, "+
			"which mirrors its offsets to this Kafka cluster; set --bootstrap to one of those sidecars instead",
			phrase.Escape(claimants[0]))
	}
	alive, expiresIn := k.memberLiveness(k.optionalReport(ctx, c, id), members)
	text := fmt.Sprintf("the group has %s, %s; %sstop its consumers first",
		phrase.Quantity(len(members), "member"), remote.FormatMembers(members), hint)
	switch {
	case alive:
	case expiresIn == 0:
		text += ". A killed consumer remains a member until session.timeout.ms expires (45s by default): " +
			"retry then, or use --execute --wait 1m"
	default:
		wait := (expiresIn.Truncate(10*time.Second) + 20*time.Second).String()
		expiry := time.Now().Add(expiresIn).Format("15:04:05Z07:00")
		text += fmt.Sprintf(". If they were killed, their sessions expire by %s, in %v: "+
			"retry then, or use --execute --wait %s",
			expiry, expiresIn.Round(time.Second), strings.Replace(wait, "m0s", "m", 1))
	}
	return errors.New(text)
}

// memberLiveness takes the members' last heartbeats from the sidecars' report, which the Kafka protocol does not
// expose, and sets their HeartbeatNote. It reports whether any member was heard from during --wait, and how long it
// takes until all of them expire if they stay silent.
func (k *kafkaClient) memberLiveness(r *report.Report, members []remote.Member) (alive bool, expiresIn time.Duration) {
	for i := range members {
		for _, m := range r.Members {
			if m.ID != members[i].ID || m.LastSeen.IsZero() {
				continue
			}
			members[i].Pod = m.Pod
			silent := max(0, r.Now.Sub(m.LastSeen))
			members[i].HeartbeatNote = fmt.Sprintf(" (last heartbeat %v ago)", silent.Round(time.Second))
			alive = alive || silent < k.waitLimit
			expiresIn = max(expiresIn, time.Duration(m.SessionTimeout)*time.Millisecond-silent)
		}
	}
	return alive, expiresIn
}
