package health

import "slices"

// Status describes a group, or its progress in one partition. Larger values are worse, and an aggregate takes the worst.
type Status uint8

// Status values, from best to worst. A partition is never unmirrored, refused or crashing: see [Conditions].
const (
	StatusUnknown Status = iota
	StatusIdle
	StatusMoving
	StatusPaused
	StatusUnmirrored
	StatusBehind
	StatusUncommitted
	StatusUnread
	StatusStalled
	StatusRefused
	StatusCrashing
)

// Definition has the words and the number for a Status. The dashboard gets it as JSON.
type Definition struct {
	Name    string `json:"name"`
	Meaning string `json:"meaning"` // a sentence in lower case, without the period

	// Singular and Plural follow "1 group" and "2 groups" in a headline. A status that needs none has neither.
	Singular string `json:"singular,omitempty"`
	Plural   string `json:"plural,omitempty"`

	// Number is the value of offset_sidecar_group_status. Alert rules compare it with >=, and take 5 or more to mean
	// that records are not consumed. So paused is lowest, and what says nothing about that has NoNumber.
	Number int `json:"-"`
}

// NoNumber is the Number of a status that has none.
const NoNumber = -1

// Statuses defines each Status. Names and numbers are part of the output, and must not change.
var Statuses = [...]Definition{
	StatusUnknown: {
		Name: "", Number: NoNumber,
		Meaning: "the status has not been measured yet, or cannot be measured",
	},
	StatusIdle: {
		Name: "idle", Number: 1,
		Meaning: "there is nothing to read",
	},
	StatusMoving: {
		Name: "moving", Number: 2,
		Meaning: "consumers are keeping up or catching up",
	},
	StatusPaused: {
		Name: "paused", Number: 0, Singular: "is paused", Plural: "are paused",
		Meaning: "an operator has paused the group or some of its partitions",
	},
	StatusUnmirrored: {
		Name: "unmirrored", Number: NoNumber, Singular: "is not mirrored", Plural: "are not mirrored",
		Meaning: "committed offsets do not reach the upstream cluster",
	},
	StatusBehind: {
		Name: "behind", Number: 3, Singular: "is falling behind", Plural: "are falling behind",
		Meaning: "records arrive faster than the group consumes them",
	},
	StatusUncommitted: {
		Name: "uncommitted", Number: 4, Singular: "commits no progress", Plural: "commit no progress",
		Meaning: "records wait, and their member has not advanced: it hangs, or commits rarely or never",
	},
	StatusUnread: {
		Name: "unread", Number: 5, Singular: "has lag but no consumer", Plural: "have lag but no consumer",
		Meaning: "records wait, and no member has their partition",
	},
	StatusStalled: {
		Name: "stalled", Number: 6, Singular: "is stalled", Plural: "are stalled",
		Meaning: "a member was advancing, and has stopped although records wait",
	},
	StatusRefused: {
		Name: "refused", Number: NoNumber, Singular: "is rejecting clients", Plural: "are rejecting clients",
		Meaning: "a client's requests to join, commit or fetch offsets keep being rejected",
	},
	StatusCrashing: {
		Name: "crashing", Number: 6, Singular: "is in a crash loop", Plural: "are in a crash loop",
		Meaning: "members keep being replaced, and an offset does not move",
	},
}

// String returns the name used in all output, or "" for StatusUnknown.
func (s Status) String() string { return Statuses[s].Name }

// StatusOf returns the Status with the given name, or StatusUnknown.
func StatusOf(name string) Status {
	return Status(max(0, slices.IndexFunc(Statuses[:], func(d Definition) bool { return d.Name == name })))
}

// IsTrouble reports whether an operator has to act. A pause is no trouble, because one has asked for it.
func (s Status) IsTrouble() bool { return s > StatusPaused }

// IsProgress reports whether a partition can have the status.
func (s Status) IsProgress() bool {
	return s != StatusUnmirrored && s != StatusRefused && s != StatusCrashing
}

// Conditions are what can be wrong with a group as a whole, whatever its partitions do.
type Conditions struct{ Unmirrored, Refused, Crashing bool }

// StatusWith returns the status that a group shows: the worst of its progress and its conditions.
func StatusWith(progress Status, c Conditions) Status {
	switch {
	case c.Crashing:
		return StatusCrashing
	case c.Refused:
		return max(progress, StatusRefused)
	case c.Unmirrored:
		return max(progress, StatusUnmirrored)
	}
	return progress
}
