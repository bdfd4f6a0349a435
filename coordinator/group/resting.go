package group

import "time"

// A group that nobody uses comes to rest: its claim at the upstream is given up, so that others may use it there, and the offsets
// there count at its next use here, as if the last sidecar had given it back. The difference is that its offsets are kept from
// expiring there, as long as they are here.

// Usage says whether a group has members here, or is about to, and gives the number of its offsets.
func (s *State) Usage(id string) (used bool, offsets int) {
	g := s.groups[id]
	if g == nil {
		return false, 0
	}
	for t := range g.offsets.all() {
		offsets += t.list.len()
	}
	return !g.machine().info().idle, offsets
}

// LastUse is when the group lost its last member or made its last commit, in Unix milliseconds; 0: never. Requests for its
// offsets do not count: monitoring sends them for all groups.
func (s *State) LastUse(id string) int64 {
	g := s.groups[id]
	if g == nil {
		return 0
	}
	last := g.machine().info().stateTimestamp
	for _, p := range g.allOffsets() {
		if o, ok := decodeOffset(p.value); ok && !o.imported {
			last = max(last, o.committedAt)
		}
	}
	return last
}

// Rest notes that the upstream has the group's offsets from here, and that nobody keeps others out of it there from now on. kept:
// its offsets are to be kept from expiring there; else others use the group there.
func (s *State) Rest(now time.Time, id string, kept bool) Effects {
	s.begin(now)
	if g := s.groups[id]; g != nil && g.exists() {
		if m, found := decodeMark(g.importRecord); found && m.taken != deletedHere && (m.taken != givenBack || m.rests != kept) {
			s.putMark(g, mark{s.now.UnixMilli(), givenBack, m.kafka, kept})
		}
	}
	return s.finish()
}

// Resting gives the start of the group's rest in Unix milliseconds; 0: it does not rest.
func (s *State) Resting(id string) int64 {
	if g := s.groups[id]; g != nil && g.exists() {
		if m, found := decodeMark(g.importRecord); found && m.taken == givenBack && m.rests && s.isTheirs(g) {
			return m.time
		}
	}
	return 0
}

// Sighted notes that a client has asked for some of the group's offsets, which keeps them from expiring.
func (s *State) Sighted(now time.Time, id string) {
	if g := s.groups[id]; g != nil {
		g.lastUsed = now.UnixMilli()
	}
}

// WasTaken is how many offsets others had changed at the upstream when the group was last taken over.
func (s *State) WasTaken(id string) int {
	if g := s.groups[id]; g != nil {
		if m, found := s.markOf(g); found {
			return int(max(m.taken, 0))
		}
	}
	return 0
}
