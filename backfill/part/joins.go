package part

import (
	"fmt"
	"maps"
	"regexp"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// admitJoin is Admit for a request that joins a group.
//
// Another group that reads a topic outside the file may fill a lookup table, or may do production's work. The first must
// get its records, and the second must not, so the user has to say which it is.
func (m *Machine) admitJoin(id string, s subscription) (pauseGroup string, ok bool) {
	if id == m.task.Group {
		m.sawJoin = true
		return "", true
	}

	m.otherGroups[id] = true
	if m.mayRead(id) {
		return "", m.admitReader(id, s)
	}

	if outside := s.outside(m.fileTopics); outside != "" && !m.options.PauseOtherGroups {
		m.failf(OtherGroup, "the application joins group %s to read %s, but the backfill is for group %s. If it needs "+
			"those records, as for a lookup table, add --read-group %s; otherwise add --pause-other-groups",
			phrase.Group(id), phrase.Escape(outside), phrase.Group(m.task.Group), phrase.Escape(phrase.ShellQuote(id)))
		return "", false
	}
	m.warn(fmt.Sprintf("the application has also joined group %s, which gets no records", phrase.Group(id)))
	return id, true
}

// admitReader fails the part if a group in --read-group subscribes to a topic of the file. A Fetch request names no
// group, so it could not be told from the part's own.
func (m *Machine) admitReader(id string, s subscription) bool {
	topics := slices.Sorted(maps.Keys(m.fileTopics))
	inFile := slices.IndexFunc(topics, s.includes)
	if inFile >= 0 {
		m.failf(OtherGroup, "--read-group names group %s, which reads %s, but only group %s may read the topics of the "+
			"range file: turn that subscription off in the copies, or narrow --read-group",
			phrase.Group(id), phrase.Escape(topics[inFile]), phrase.Group(m.task.Group))
	}
	return inFile < 0
}

// mayRead reports whether --read-group names a group.
func (m *Machine) mayRead(id string) bool {
	return slices.ContainsFunc(m.options.ReadGroups, func(pattern string) bool { return ownership.Matches(pattern, id) })
}

func subscribedTopics(p kmsg.JoinGroupRequestProtocol) []string {
	// The topics come first, so an error in the later fields does not matter.
	var metadata kmsg.ConsumerMemberMetadata
	_ = metadata.ReadFrom(p.Metadata)
	return metadata.Topics
}

// subscription is what a member asks to read. Only KIP-848 has a regular expression.
type subscription struct {
	topics []string
	regex  string
}

func subscriptionOf(req *kmsg.ConsumerGroupHeartbeatRequest) subscription {
	s := subscription{topics: req.SubscribedTopicNames}
	if req.SubscribedTopicRegex != nil {
		s.regex = *req.SubscribedTopicRegex
	}
	return s
}

func (s subscription) isEmpty() bool { return len(s.topics) == 0 && s.regex == "" }

func (s subscription) includes(topic string) bool {
	// The coordinator refuses an invalid expression.
	matches, _ := regexp.MatchString(`^(?:`+s.regex+`)$`, topic)
	return matches || slices.Contains(s.topics, topic)
}

// outside returns a topic that is not in the set, or else the regular expression, which may match one.
func (s subscription) outside(set map[string]bool) string {
	if i := slices.IndexFunc(s.topics, func(topic string) bool { return !set[topic] }); i >= 0 {
		return s.topics[i]
	}
	return s.regex
}
