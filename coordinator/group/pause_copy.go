package group

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"
)

// A mirrored group's pauses and rate limit have a copy in the upstream cluster, as the metadata of an offset.

const (
	// maxExportBytes leaves space for the rest of that metadata in the default offset.metadata.max.bytes.
	maxExportBytes = 4000
	// shortReasonBytes is what is left of each reason if the copy would be larger.
	shortReasonBytes = 40
)

// ExportControl returns a group's pauses and limit as JSON, or "" if it has neither. If that is too large, it shortens the
// pauses' reasons, and then leaves out all but the rules, which pause the same partitions for as long.
func (s *State) ExportControl(id string) string {
	c := s.controls[id]
	if c == nil || len(c.Pauses) == 0 && c.Limit == nil {
		return ""
	}

	shortened := slices.Clone(c.Entries)
	for i, e := range shortened {
		shortened[i].Reason = strings.ToValidUTF8(e.Reason[:min(len(e.Reason), shortReasonBytes)], "")
	}

	var text []byte
	for _, entries := range []PauseEntries{c.Entries, shortened, nil} {
		// As in encodeJSON, Marshal cannot fail.
		text, _ = json.Marshal(Control{
			Pauses: c.Pauses, Entries: entries, KeepsOut: c.KeepsOut, Uncommitted: c.Uncommitted, Limit: c.Limit,
		})
		if len(text) <= maxExportBytes {
			break
		}
	}
	return string(text)
}

// LastPausedAt returns when the newest pause in a result of ExportControl was made, or the zero time if it has none.
func LastPausedAt(exported string) (at time.Time) {
	var c Control
	if json.Unmarshal([]byte(exported), &c) != nil {
		return at
	}
	for _, rule := range c.Pauses {
		if rule.Since.After(at) {
			at = rule.Since
		}
	}
	for _, e := range c.Entries {
		if e.Since.After(at) {
			at = e.Since
		}
	}
	return at
}

// WasResumedAfter reports whether a group's events have a resume that is later than the given time.
func (s *State) WasResumedAfter(id string, at time.Time) bool {
	return slices.ContainsFunc(DecodeEvents(s.Lookup(EventsRecord, id)), func(e Event) bool {
		return e.Action == ResumeAction && e.At.After(at)
	})
}

// ImportPauses adds a result of ExportControl to the pauses of a group, which it creates if necessary. It reports
// whether there was anything to add.
func (e Editor) ImportPauses(id, exported string) bool {
	s := e.s
	if exported == s.ExportControl(id) {
		return false
	}

	var imported Control
	if err := json.Unmarshal([]byte(exported), &imported); err != nil {
		return false
	}

	// A pause that has ended meanwhile may leave partitions that await an offset, which endPauses decides.
	entries := imported.PauseEntries(DecodeEvents(s.Lookup(EventsRecord, id)))
	if len(imported.Uncommitted) == 0 {
		entries, _ = entries.splitEnded(s.now)
	}
	if len(entries)+len(imported.Pauses.awaiting()) == 0 {
		return false
	}

	c := s.controlForImport(id)
	merged := c.Control
	for _, entry := range entries {
		merged.Entries = merged.Entries.add(entry)
	}
	previous := slices.Concat(imported.Pauses, c.Pauses)
	merged.Pauses = append(merged.Entries.Rules(previous), previous.awaiting()...)
	merged.KeepsOut = c.KeepsOut || imported.KeepsOut
	merged.Uncommitted = map[string]int32{}
	maps.Copy(merged.Uncommitted, c.Uncommitted)
	maps.Copy(merged.Uncommitted, imported.Uncommitted)
	c.install(s, merged)
	c.requestReassignment()

	if checksAssignment(c.group.machine()) {
		c.removeAllMembers(s, PauseAction)
	}
	c.markChanged(s)
	c.advance(s)
	return true
}

// ImportLimit gives a group the limit in a result of ExportControl, unless that has ended or been replaced. It reports
// whether it did.
func (e Editor) ImportLimit(id, exported string) bool {
	s := e.s
	var imported Control
	if json.Unmarshal([]byte(exported), &imported) != nil || imported.Limit == nil || imported.Limit.hasEnded(s.now) {
		return false
	}

	current := s.Limit(id)
	isOutdated := current != nil && !current.Since.Before(imported.Limit.Since)
	isLater := func(e Event) bool { return e.Action == ThrottleAction && e.At.After(imported.Limit.Since) }
	if isOutdated || slices.ContainsFunc(DecodeEvents(s.Lookup(EventsRecord, id)), isLater) {
		return false
	}

	c := s.controlForImport(id)
	merged := c.Control
	merged.Limit = imported.Limit
	c.install(s, merged)
	c.markChanged(s)
	return true
}

// controlForImport returns a group's control, or a new one that is not installed. It creates the group if necessary.
func (s *State) controlForImport(id string) *control {
	c := s.controls[id]
	if c == nil {
		c = &control{group: s.addGroup(id)}
	}

	// The group needs a record, because loadControls deletes the pauses of a group that does not exist.
	if s.findAndLoad(id) == nil {
		s.putGroupRecord(c.group, keyGroup, encodeEmptyGroup(s.now.UnixMilli()))
		s.loadClassic(c.group)
	}
	return c
}
