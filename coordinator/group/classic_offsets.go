package group

import (
	"iter"
	"maps"
)

// validateCommit follows ClassicGroup.validateOffsetCommit.
func (c *classicGroup) validateCommit(s *State, id string, instance *string, generation int32) int16 {
	switch {
	case generation < 0 && c.state == empty:
		return 0
	case generation < 0 && id == "" && instance == nil:
		return errUnknownMember
	}

	if code := c.validateMember(id, instance); code != 0 {
		return code
	}

	switch {
	case generation != c.generation:
		return errIllegalGeneration
	case c.state == completingRebalance:
		return errRebalance
	}

	m := c.byID[id]
	s.resetSession(m)
	m.lastPoll = s.now
	m.recordRequest(s)
	return 0
}

func (c *classicGroup) committed(s *State, id string) {
	if m := c.byID[id]; m != nil {
		m.committed(s.now)
	}
}

func (c *classicGroup) topicName([16]byte) (string, bool) { return "", false }

func (c *classicGroup) subscription() iter.Seq[string] { return maps.Keys(c.subscribed) }

// validateFetch accepts every fetch, like ClassicGroup.validateOffsetFetch.
func (c *classicGroup) validateFetch(*string, int32) int16 { return 0 }

// retention follows ClassicGroup.offsetExpirationCondition.
func (c *classicGroup) retention() (from int64, expire bool) {
	switch {
	case c.protocolType == nil:
		return -1, true
	case c.state == empty:
		return c.stateTimestamp, true
	}
	return -1, c.protocolTypeName() == consumerType && c.subscribed != nil && c.state == stable
}
