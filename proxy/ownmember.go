package proxy

import (
	"time"

	core "github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

type memberKey struct{ group, id string }

// ownMember is what this sidecar has seen of a member.
type ownMember struct {
	client  clientKey
	session core.Session // of its last request; zero once that connection has closed
	heardAt time.Time
	goneAt  time.Time // when its client's last connection closed; zero if that has not happened since heardAt
	cutOff  bool      // since heardAt, the sidecar has closed one of its client's connections
	stays   bool      // it is static or part of Kafka Streams, and so means to keep its place when it exits
	kip848  bool
	*memberProgress
}

func (m *ownMember) isOutdated(now time.Time) bool {
	return now.Sub(m.heardAt) > maxMemberSilence || !m.goneAt.IsZero() && now.Sub(m.goneAt) > keepMemberFor
}
