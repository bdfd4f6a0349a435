package group

// Replacement is a restarted consumer that has taken the place of its former member. That needs no rebalance, which
// would otherwise show the crash.
type Replacement struct {
	Group    string
	Old, New MemberName
}

// noteReplacement reports a Replacement, and counts the old member as lost. assignment is that member's.
func (b *machineBase) noteReplacement(s *State, old, successor *identity, assignment []byte) {
	b.noteDeparture(s, old.id, assignment, leaveKindOf(nil))
	s.effects.Replacements = append(s.effects.Replacements, Replacement{b.group.id, old.name(), successor.name()})
}
