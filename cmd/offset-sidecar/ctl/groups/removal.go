package groups

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
)

// A seek, pause or resume removes a late member only if its plan names that member as stalled, or with
// --release-timeout.

const (
	// The range of --release-timeout. The maximum leaves time to finish, because the sidecars abandon a seek after an
	// hour.
	minRevokeTimeout = time.Second
	maxRevokeTimeout = 30 * time.Minute

	releaseTimeoutDefault = "15s, for stalled members only"

	// removalHintAfter is longer than a member that is not busy takes to notice a rebalance.
	removalHintAfter = 6 * time.Second
)

func checkReleaseTimeout(c *subcommand.Invocation) error {
	timeout := c.Duration("release-timeout")
	if c.IsSet("release-timeout") && (timeout < minRevokeTimeout || timeout > maxRevokeTimeout) {
		return exit.UsageError(fmt.Errorf("--release-timeout %v: must be between 1s and 30m", timeout))
	}
	return nil
}

// releaseTimeoutMillis returns the deadline for a command. It has no default, because a deadline also lets the command
// remove members that are only slow.
func releaseTimeoutMillis(c *subcommand.Invocation) int32 {
	return int32(c.Duration("release-timeout").Milliseconds())
}

// printRemoval prints which members a command may remove.
func (p *progress) printRemoval(cmd *group.Command, stalled []group.MemberName) {
	removal := cmd.Removal()
	if removal == nil {
		return
	}

	p.impact.Stalled = stalled
	if len(stalled) > 0 {
		phrase.Fprintf(p.invocation.Stdout, "Stalled: %s.\n", allMemberNames(stalled))
	}
	who := "A stalled member"
	if removal.DeadlineMillis > 0 {
		who = "Any member"
	}
	printDeadline(p.invocation.Stdout, who, cmd.Action, removal.Deadline())
}

// removalHint returns how to end the wait for members that will not be removed, or "" if there are none.
func (p *pauseChange) removalHint(d *group.Description) string {
	isKept := func(m group.MemberName) bool { return !d.Control.Removal.Covers(m.ID) }
	if !slices.ContainsFunc(blockers(d), isKept) {
		return ""
	}

	flags := topicArgs(p.cmd.Targets...)
	if !p.cmd.Until.IsZero() {
		flags = append(flags, "--until", p.cmd.Until.Format(time.RFC3339))
	}
	return p.repeatHint(p.cmd.Action, flags)
}

// removalHint is like that of a pause. Its command names an offset, because a distance or a time could lead elsewhere
// if it were repeated. Partitions with other offsets are left out: they follow as soon as the member is gone.
func (s *liveSeek) removalHint() string {
	isKept := func(m group.MemberName) bool { return !s.state.Control.SeekRemoves(m.ID) }
	waiting := s.withheld()
	if len(waiting) == 0 || !slices.ContainsFunc(blockers(s.state), isKept) {
		return ""
	}

	// 'groups seek' would erase the metadata that an import or an undo has given to an offset.
	first := slices.MinFunc(waiting, func(a, b group.Target) int { return cmp.Compare(a.Metadata, b.Metadata) })
	if first.Metadata != "" {
		return repeatAdvice()
	}
	differs := func(t group.Target) bool { return t.Offset != first.Offset || t.Metadata != "" }
	flags := append(topicArgs(slices.DeleteFunc(waiting, differs)...), "--to", fmt.Sprint(first.Offset))
	return s.repeatHint(group.SeekAction, flags)
}

func repeatAdvice() string {
	return fmt.Sprintf("if a member hangs, restart it, or repeat the command with --release-timeout %v, "+
		"or longer than your slowest batch", group.DefaultSeekDeadline)
}

func (p *progress) repeatHint(action group.Action, flags []string) string {
	flags = append(flags, "--release-timeout", group.DefaultSeekDeadline.String())
	return repeatAdvice() + ": " + p.commandLine(action, flags).String()
}

func (p *progress) commandLine(action group.Action, flags []string) phrase.Command {
	return changingCommand(p.invocation, string(action), p.group, flags...)
}

// departedBlockers returns the members that a command was waiting for, and that are no longer in the group.
func departedBlockers(before, after *group.Description) (departed []group.MemberName) {
	for _, awaited := range blockers(before) {
		isSame := func(m group.MemberDescription) bool { return m.ID == awaited.ID }
		if !slices.ContainsFunc(after.Members, isSame) {
			departed = append(departed, awaited)
		}
	}
	return departed
}
