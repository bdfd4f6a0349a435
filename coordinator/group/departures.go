package group

// maxDepartures limits the departures that a group remembers until they are taken.
const maxDepartures = 16

// Departure is a member that has left its group while it had an assignment. A consumer that closes as it crashes may
// come and go between two overviews, so this is the only trace of it.
type Departure struct {
	At         int64 // Unix milliseconds
	Member     string
	Assignment []byte // as in an OverviewMember; nil if unknown
}

// noteDeparture remembers a member that is leaving, unless an operator's command has removed it.
func (b *machineBase) noteDeparture(s *State, member string, assignment []byte, kind leaveKind) {
	if kind == leaveForCommand || len(assignment) == 0 || len(b.departures) == maxDepartures {
		return
	}
	b.departures = append(b.departures, Departure{At: s.now.UnixMilli(), Member: member, Assignment: assignment})
}

// TakeDepartures returns a group's departures since the last call, oldest first. They are not replicated.
func (s *State) TakeDepartures(id string) []Departure {
	g := s.groups[id]
	if g == nil || g.runtime == nil {
		return nil
	}

	taken := g.runtime.departures
	g.runtime.departures = nil
	return taken
}
