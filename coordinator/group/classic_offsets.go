package group

// mayCommit is ClassicGroup.validateOffsetCommit.
func (c *classic) mayCommit(s *State, id string, instance *string, generation int32) int16 {
	switch {
	case generation < 0 && c.state == empty:
		return 0
	case generation < 0 && id == "" && instance == nil:
		return errUnknownMember
	}
	if code := c.validate(id, instance); code != 0 {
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
	m.polled = s.now
	m.hear(s)
	return 0
}

func (c *classic) committed(s *State, id string) {
	if m := c.byID[id]; m != nil {
		m.committed(s.now)
	}
}

func (c *classic) topicName([16]byte) (string, bool) { return "", false }

// mayFetch lets everybody fetch, as ClassicGroup.validateOffsetFetch does.
func (c *classic) mayFetch(*string, int32) int16 { return 0 }

// retention is ClassicGroup.offsetExpirationCondition.
func (c *classic) retention() (from int64, expire bool) {
	switch {
	case c.protocolType == nil:
		return -1, true
	case c.state == empty:
		return c.since, true
	}
	return -1, c.typeName() == consumerType && c.subscribed != nil && c.state == stable
}
