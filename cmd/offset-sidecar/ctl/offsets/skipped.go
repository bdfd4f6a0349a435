package offsets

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

// MaxFailureTime is the total time that failing groups may take before the remaining groups are skipped. One group can
// take [remote.RetryTimeout].
const MaxFailureTime = time.Minute

// Skipped collects the groups and partitions that a subcommand could not process, so that it can continue with the
// rest.
type Skipped []SkipReason

// SkipReason is one skipped item and the reason for it.
type SkipReason struct {
	What  string `json:"what"`            // What was skipped, as the text names it.
	Group string `json:"group,omitempty"` // The group's id, if it concerns one.
	// The partitions, unless it concerns all of `what`.
	Partitions []NamedPartition `json:"partitions,omitempty"`
	Why        string           `json:"reason"` // Why, and what to do.
	// Whether the change was made after all, but only in the sidecars: Kafka has not confirmed it.
	IsUnmirrored bool `json:"unconfirmed,omitempty"`

	// Cause is the error for which a whole group was skipped, or nil.
	Cause error `json:"-"`

	// places names the partitions in the text.
	places []string
}

// unmirroredHeading introduces the changes that the upstream cluster has not confirmed.
const unmirroredHeading = "changed in the sidecars, but not confirmed by Kafka. The sidecars keep trying, " +
	"and the change is lost if they all lose their disks first:"

// Add records a skipped item.
func (s *Skipped) Add(what string, why error) {
	*s = append(*s, SkipReason{What: what, Why: why.Error()})
}

// AddGroup records a skipped group.
func (s *Skipped) AddGroup(id string, why error) {
	*s = append(*s, SkipReason{What: phrase.Group(id), Group: id, Why: why.Error(), Cause: why})
}

// AddUnmirrored records a group whose change the upstream cluster has not confirmed.
func (s *Skipped) AddUnmirrored(id string, why error) {
	*s = append(*s, SkipReason{What: phrase.Group(id), Group: id, Why: why.Error(), IsUnmirrored: true})
}

// AddPartition records a skipped partition. Partitions of one group with the same reason share an entry.
func (s *Skipped) AddPartition(p Position, format string, args ...any) {
	what := phrase.Group(p.Group)
	why := phrase.Escape(fmt.Sprintf(format, args...))
	partition := NamedPartition{p.Topic, p.Partition}
	where := phrase.Partition(p.Topic, p.Partition)
	if p.FileLine != "" {
		where += " (" + p.FileLine + ")"
	}

	// Groups are processed one after another, so only the last entries need to be searched.
	for i, entry := range slices.Backward(*s) {
		if entry.What != what {
			break
		}
		if entry.Why == why && len(entry.places) > 0 {
			(*s)[i].places = append(entry.places, where)
			(*s)[i].Partitions = append(entry.Partitions, partition)
			return
		}
	}
	*s = append(*s, SkipReason{
		What: what, Group: p.Group, Why: why, Partitions: []NamedPartition{partition}, places: []string{where},
	})
}

// Err returns the error with which the subcommand ends, or nil if nothing was skipped.
func (s Skipped) Err(othersSucceeded bool) error {
	if othersSucceeded {
		return s.PartialFailure()
	}
	return s.TotalFailure()
}

// PartialFailure lists the skipped items in an error that carries exit.Partial. It returns nil if there are none.
func (s Skipped) PartialFailure() error {
	if len(s) == 0 {
		return nil
	}
	return exit.PartialError(s.List("skipped:"))
}

// TotalFailure lists the skipped items of a subcommand that has done nothing. It returns nil if there are none.
func (s Skipped) TotalFailure() error {
	if len(s) == 0 {
		return nil
	}
	return s.List("nothing was done:")
}

// List returns an error with the heading and one line for each item. Unmirrored items follow under their own heading.
func (s Skipped) List(heading string) error {
	var unchanged, unmirrored strings.Builder
	for _, r := range s {
		text := &unchanged
		if r.IsUnmirrored {
			text = &unmirrored
		}

		text.WriteString("\n  " + phrase.Escape(r.What))
		if len(r.places) > 0 {
			text.WriteString(" in " + strings.Join(r.places, ", "))
		}
		text.WriteString(": " + strings.ReplaceAll(r.Why, "\n", "\n    "))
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

// EachGroup calls do for each group in turn and records failures in skips. It returns an error only if ctx is done.
func EachGroup(
	ctx context.Context, names []string, skips *Skipped, progress func(done, of int), do func(name string) error,
) error {
	var spentFailing time.Duration
	for i, name := range names {
		// In an outage, every group would otherwise wait for its own timeout.
		if spentFailing > MaxFailureTime {
			skips.AddGroup(name, errors.New("not attempted: earlier groups took too long to fail"))
			continue
		}

		progress(i, len(names))
		started := time.Now()
		err := do(name)
		if ctx.Err() != nil {
			return errors.New("interrupted")
		}
		if err != nil {
			skips.AddGroup(name, err)
			spentFailing += time.Since(started)
		}
	}
	return nil
}

// NamedPartition is a partition, a topic or a whole group.
type NamedPartition struct {
	Topic     string `json:"topic"`     // The topic's name, or "" for the whole group.
	Partition int32  `json:"partition"` // The partition's number, or -1 for all.
}
