package groups

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The sidecars execute a live seek, a pause or a resume on their own. The CLI sends the command, and then only watches.

const defaultControlWait = 2 * time.Minute

// sidecarDenialPrefix starts the message with which a sidecar denies a command. A broker uses the same error code.
const sidecarDenialPrefix = "not authorized: "

// errNoControl is wrapped by the error for a response that does not come from a sidecar of this version.
var errNoControl = errors.New("unexpected response")

// controlWait returns how long to wait for the members to follow a command.
func controlWait(c *subcommand.Invocation) time.Duration {
	if c.IsSet("wait") {
		return c.Duration("wait")
	}
	return defaultControlWait
}

// control sends a command once and returns the group's state. A nil cmd only asks for the state.
func (k *kafkaClient) control(
	ctx context.Context, id string, cmd *group.Command, dryRun bool,
) (*group.Description, error) {
	ctx, cancel := context.WithTimeout(ctx, remote.RetryTimeout)
	defer cancel()

	// Any sidecar will do, and the callers retry sooner than the client would.
	response, err := k.Raw.AskSeed(ctx, command.ControlRequest(id, cmd, dryRun || cmd == nil))
	if err != nil {
		return nil, k.WrapErr("group "+phrase.Group(id), err)
	}
	resp := response.(*kmsg.IncrementalAlterConfigsResponse)
	if len(resp.Resources) != 1 {
		return nil, errNoControl
	}
	text, code := *cmp.Or(resp.Resources[0].ErrorMessage, new("")), kerr.ErrorForCode(resp.Resources[0].ErrorCode)
	var d group.Description
	switch {
	case code == nil && json.Unmarshal([]byte(text), &d) == nil:
		d.Control = cmp.Or(d.Control, &group.Control{})
		return &d, nil
	case kerr.IsRetriable(code) && text != "":
		return nil, fmt.Errorf("%s: %s; try again shortly", k.Label, phrase.Escape(text))
	case kerr.IsRetriable(code):
		return nil, k.WrapErr("group "+phrase.Group(id), code)
	case errors.Is(code, kerr.GroupIDNotFound),
		errors.Is(code, kerr.GroupAuthorizationFailed), errors.Is(code, kerr.TopicAuthorizationFailed),
		errors.Is(code, kerr.InvalidRequest) && cmd != nil && !remote.IsKafkaRejection(code, text):
		return nil, remote.SidecarError{Reason: phrase.Escape(text), Code: code}
	}
	return nil, fmt.Errorf("%w from %s: %s", errNoControl, k.Label, phrase.Escape(cmp.Or(text, fmt.Sprint(code))))
}

// isRefusal reports whether an error from control is the sidecars' decision, which a retry does not change.
func isRefusal(err error) bool { return errors.As(err, new(remote.SidecarError)) }

// controlUntil repeats a command through broken connections and failovers, until it has a response or the deadline has
// passed. The command's id makes that safe.
func (k *kafkaClient) controlUntil(
	ctx context.Context, deadline time.Time, id string, cmd *group.Command, dryRun bool,
) (*group.Description, error) {
	for {
		d, err := k.control(ctx, id, cmd, dryRun)
		final := err == nil || isRefusal(err) || errors.Is(err, errNoControl)
		if final || time.Now().After(deadline) || !nextPoll(ctx) {
			return d, err
		}
	}
}

// validate returns the group's state if the sidecars would accept the command.
func (k *kafkaClient) validate(ctx context.Context, id string, cmd *group.Command) (*group.Description, error) {
	return k.controlUntil(ctx, time.Now().Add(remote.RetryTimeout), id, cmd, true)
}

// execute sends a command. An error other than a refusal says that the outcome is unknown.
func (k *kafkaClient) execute(
	ctx context.Context, deadline time.Time, id string, cmd *group.Command,
) (*group.Description, error) {
	d, err := k.controlUntil(ctx, deadline, id, cmd, false)
	if err != nil && !isRefusal(err) {
		err = fmt.Errorf("%w; the %s may have been accepted: check 'offset-sidecar groups describe %s'",
			err, cmd.Action, phrase.GroupArgs(id))
	}
	return d, err
}

// predatesControl reports whether the server lacks the request that carries commands.
func (k *kafkaClient) predatesControl(ctx context.Context) bool {
	versions, _ := remote.VersionsRequest().RequestWith(ctx, k.Raw)
	return versions != nil && !slices.ContainsFunc(versions.ApiKeys, func(key kmsg.ApiVersionsResponseApiKey) bool {
		return key.ApiKey == kmsg.IncrementalAlterConfigs.Int16()
	})
}

// checkControl returns an error unless --bootstrap is a sidecar whose cluster knows live seeks and pauses. what names
// the flag or subcommand that needs them.
func (k *kafkaClient) checkControl(ctx context.Context, id, what string) error {
	if k.predatesControl(ctx) {
		return fmt.Errorf("%s is a Kafka broker before 2.3, or an older sidecar in front of one; "+
			"%s needs the --listen address of a sidecar of this version", k.Label, what)
	}
	switch _, err := k.validate(ctx, id, nil); {
	case errors.Is(err, kerr.GroupAuthorizationFailed) && !strings.HasPrefix(err.Error(), sidecarDenialPrefix):
		return k.needsSidecarError(what)
	case err == nil || isRefusal(err):
		return nil
	case !errors.Is(err, errNoControl):
		return err
	}
	owners, refused := k.RequestOwners(ctx, remote.OwnerSidecars, []string{id}, true)
	if len(owners) > 0 || errors.Is(refused, kerr.InvalidRequest) { // only a sidecar refuses a migration
		return fmt.Errorf("the sidecars at %s run an older version, which does not support %s; "+
			"upgrade all of them first ('offset-sidecar members' lists the versions)", k.Label, what)
	}
	if refused != nil && !errors.Is(refused, remote.ErrKafkaBroker) {
		return refused
	}
	return k.needsSidecarError(what)
}

func (k *kafkaClient) needsSidecarError(what string) error {
	return fmt.Errorf("%s is a Kafka broker, and %s needs a sidecar; set --bootstrap to a sidecar's --listen address",
		k.Label, what)
}

// nextPoll sleeps until the next poll is due. It reports false if the command was interrupted.
func nextPoll(ctx context.Context) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(memberPollInterval):
		return true
	}
}

// ownerOf returns the member to which a partition is assigned, or nil.
func ownerOf(d *group.Description, p group.Partition) *group.MemberName {
	for i := range d.Members {
		for _, t := range d.Members[i].Partitions {
			if t.Topic == p.Topic && slices.Contains(t.Partitions, p.Index) {
				return &d.Members[i].MemberName
			}
		}
	}
	return nil
}

// hasSubscriber reports whether a member subscribes to a topic. One whose subscription is not known yet counts.
func hasSubscriber(d *group.Description, topic string) bool {
	return slices.ContainsFunc(d.Members, func(m group.MemberDescription) bool {
		if m.Pattern == "" {
			return len(m.Topics) == 0 || slices.Contains(m.Topics, topic)
		}
		matches, err := regexp.MatchString("^(?:"+m.Pattern+")$", topic)
		return matches || err != nil || slices.Contains(m.Topics, topic)
	})
}

// blockers returns the members for which a command waits: those that hold up a rebalance, or those that have not
// revoked a withheld partition. With KIP-848 the latter matter more, because members do not wait for each other.
func blockers(d *group.Description) []group.MemberName {
	var late []group.MemberName
	for _, m := range d.Members {
		switch m.Activity {
		case group.Awaited, group.Assigning, group.Unsynced, group.Revoking, group.Away:
			late = append(late, m.MemberName)
		}
	}
	if len(late) == 0 || d.Type == group.ConsumerType && len(d.Control.Holding) > 0 {
		return d.Control.Holding
	}
	return late
}

// memberNames lists the first few members for a message.
func memberNames(all []group.MemberName) string {
	var names []string
	for _, m := range all {
		names = append(names, m.String())
	}
	return phrase.ShortList(names, " and ")
}

// progress prints the state of a command as it changes.
type progress struct {
	c     *subcommand.Invocation
	group string
	last  map[string]string // by subject
}

// update prints text unless it is empty or the last one printed about the subject.
func (p *progress) update(subject, text string) {
	if p.last == nil {
		p.last = map[string]string{}
	}
	if text != "" && p.last[subject] != text {
		p.last[subject] = text
		phrase.Fprintf(p.c.Stdout, "%s: %s\n", phrase.Group(p.group), text)
	}
}

// poll returns the group's state. It returns neither a state nor an error if the next poll may succeed.
func (p *progress) poll(ctx context.Context, k *kafkaClient) (*group.Description, error) {
	d, err := k.control(ctx, p.group, nil, true)
	switch {
	case isRefusal(err):
		return nil, errors.New("the sidecars no longer have the group: it was deleted, migrated or lost")
	case err != nil && ctx.Err() == nil:
		p.update("error", err.Error()+"; retrying")
	}
	return d, nil
}

// members prints which members the command waits for.
func (p *progress) members(d *group.Description) {
	if waiting := blockers(d); len(waiting) > 0 {
		p.update("waiting", "waiting for "+memberNames(waiting)+"; restart any that hangs")
	}
}
