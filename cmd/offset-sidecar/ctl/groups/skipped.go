package groups

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
)

// maxFailureTime is the total time that failing groups may take before the remaining groups are skipped. One group can
// take [remote.RetryTimeout].
const maxFailureTime = time.Minute

// skipped collects the groups and partitions that a subcommand could not process, so that it can continue with the
// rest.
type skipped []skipReason

// skipReason is one skipped item and the reason for it.
type skipReason struct {
	what string
	why  string
	// partitions is empty if the whole item was skipped.
	partitions []string
	// isUnmirrored is set if the item was changed after all, but only in the sidecars.
	isUnmirrored bool
}

// unmirroredHeading introduces the changes that the upstream cluster has not confirmed.
const unmirroredHeading = "changed in the sidecars, but not confirmed by Kafka. The sidecars keep trying, " +
	"and the change is lost if they all lose their disks first:"

// add records a skipped group or other named item.
func (s *skipped) add(what string, why error) {
	*s = append(*s, skipReason{what: what, why: why.Error()})
}

// addUnmirrored records a group whose change the upstream cluster has not confirmed.
func (s *skipped) addUnmirrored(id string, why error) {
	*s = append(*s, skipReason{what: phrase.Group(id), why: why.Error(), isUnmirrored: true})
}

// addPartition records a skipped partition. Partitions of one group with the same reason share an entry.
func (s *skipped) addPartition(p position, format string, args ...any) {
	what := phrase.Group(p.Group)
	why := phrase.Escape(fmt.Sprintf(format, args...))
	where := phrase.Partition(p.Topic, p.Partition)
	if p.fileLine != "" {
		where += " (" + p.fileLine + ")"
	}

	// Groups are processed one after another, so only the last entries need to be searched.
	for i, entry := range slices.Backward(*s) {
		if entry.what != what {
			break
		}
		if entry.why == why && len(entry.partitions) > 0 {
			(*s)[i].partitions = append(entry.partitions, where)
			return
		}
	}
	*s = append(*s, skipReason{what: what, why: why, partitions: []string{where}})
}

// err returns the error with which the subcommand ends, or nil if nothing was skipped.
func (s skipped) err(othersSucceeded bool) error {
	if othersSucceeded {
		return s.partialFailure()
	}
	return s.totalFailure()
}

// partialFailure lists the skipped items in an error that carries exit.Partial. It returns nil if there are none.
func (s skipped) partialFailure() error {
	if len(s) == 0 {
		return nil
	}
	return exit.PartialError(s.list("skipped:"))
}

// totalFailure lists the skipped items of a subcommand that has done nothing. It returns nil if there are none.
func (s skipped) totalFailure() error {
	if len(s) == 0 {
		return nil
	}
	return s.list("nothing was done:")
}

// list returns an error with the heading and one line for each item. Unmirrored items follow under their own heading.
func (s skipped) list(heading string) error {
	var unchanged, unmirrored strings.Builder
	for _, r := range s {
		text := &unchanged
		if r.isUnmirrored {
			text = &unmirrored
		}

		text.WriteString("\n  " + phrase.Escape(r.what))
		if len(r.partitions) > 0 {
			text.WriteString(" in " + strings.Join(r.partitions, ", "))
		}
		text.WriteString(": " + strings.ReplaceAll(r.why, "\n", "\n    "))
	}

	var lists []string
	if unchanged.Len() > 0 {
		lists = append(lists, heading+unchanged.String())
	}
	if unmirrored.Len() > 0 {
		lists = append(lists, unmirroredHeading+unmirrored.String())
	}
	return errors.New(strings.Join(lists, "\n"))
}

// eachGroup calls do for each group in turn and records failures in skips. It returns an error only if ctx is done.
func eachGroup(
	ctx context.Context, names []string, skips *skipped, progress func(done, of int), do func(name string) error,
) error {
	var spentFailing time.Duration
	for i, name := range names {
		// In an outage, every group would otherwise wait for its own timeout.
		if spentFailing > maxFailureTime {
			skips.add(phrase.Group(name), errors.New("not attempted: earlier groups took too long to fail"))
			continue
		}

		progress(i, len(names))
		started := time.Now()
		err := do(name)
		if ctx.Err() != nil {
			return errors.New("interrupted")
		}
		if err != nil {
			skips.add(phrase.Group(name), err)
			spentFailing += time.Since(started)
		}
	}
	return nil
}
