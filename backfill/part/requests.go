package part

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// What an application must not do in a worker.
const (
	usesTransactions = "uses transactions, which would fence production's producers"
	usesStreams      = "uses Kafka Streams, whose state it would share with production"
	usesShareGroups  = "uses a share group, in which it would take records from production"
	changesGroups    = "deletes or configures a group"
)

// forbidden has the requests that are refused whatever their content.
var forbidden = map[kmsg.Key]string{
	kmsg.AddPartitionsToTxn:                    usesTransactions,
	kmsg.AddOffsetsToTxn:                       usesTransactions,
	kmsg.EndTxn:                                usesTransactions,
	kmsg.WriteTxnMarkers:                       usesTransactions,
	kmsg.TxnOffsetCommit:                       usesTransactions,
	kmsg.ShareGroupHeartbeat:                   usesShareGroups,
	kmsg.ShareFetch:                            usesShareGroups,
	kmsg.ShareAcknowledge:                      usesShareGroups,
	kmsg.AlterShareGroupOffsets:                usesShareGroups,
	kmsg.DeleteShareGroupOffsets:               usesShareGroups,
	kmsg.StreamsGroupHeartbeat:                 usesStreams,
	kmsg.StreamsGroupTopologyDescriptionUpdate: usesStreams,
	kmsg.DeleteGroups:                          changesGroups,
	kmsg.OffsetDelete:                          changesGroups,
}

// Inspects reports whether requests with this key must pass [Machine.Admit].
func Inspects(key kmsg.Key) bool {
	switch key {
	case kmsg.InitProducerID, kmsg.JoinGroup, kmsg.SyncGroup, kmsg.LeaveGroup, kmsg.ConsumerGroupHeartbeat,
		kmsg.OffsetCommit, kmsg.AlterConfigs, kmsg.IncrementalAlterConfigs, kmsg.SASLHandshake:
		return true
	}
	return forbidden[key] != ""
}

// Admit reports whether a request may be executed, and fails the part if not. req is nil if it could not be decoded.
// If the request joins a group other than the part's, the caller must pause that group first.
func (m *Machine) Admit(now time.Time, key kmsg.Key, req kmsg.Request) (pauseGroup string, ok bool) {
	if reason := cmp.Or(forbidden[key], objection(req), m.objectToFramework(req)); reason != "" {
		m.failf(Unsupported, "the application %s; its %s request was refused, and did not reach Kafka",
			reason, key.Name())
		return "", false
	}

	switch req := req.(type) {
	case *kmsg.JoinGroupRequest:
		var topics []string
		for _, p := range req.Protocols {
			topics = append(topics, subscribedTopics(p)...)
		}
		return m.admitJoin(req.Group, subscription{topics: topics})
	case *kmsg.SASLHandshakeRequest:
		// The login is passed to a broker, which may accept it.
		m.sawSASL = true
		m.warn("the application sends a SASL request; if that fails, turn its SASL off, and use --upstream-config")
	case *kmsg.LeaveGroupRequest:
		m.noteLeave(now, req.Group, req.MemberID)
		for _, member := range req.Members {
			m.noteLeave(now, req.Group, member.MemberID)
		}
	case *kmsg.ConsumerGroupHeartbeatRequest:
		if req.MemberEpoch == 0 {
			// A KIP-848 consumer keeps its id when it joins again.
			delete(m.leavers, req.MemberID)
			return m.admitJoin(req.Group, subscriptionOf(req))
		}
		if req.MemberEpoch < 0 {
			m.noteLeave(now, req.Group, req.MemberID)
		} else if s := subscriptionOf(req); !s.isEmpty() {
			// The member has changed its subscription. Its group was paused when it joined.
			_, ok = m.admitJoin(req.Group, s)
			return "", ok
		}
	case *kmsg.OffsetCommitRequest:
		if req.Group == m.task.Group {
			m.checkCommit(req)
		}
	}
	return "", true
}

// objection returns what is wrong with the content of a request, or "".
func objection(req kmsg.Request) string {
	switch req := req.(type) {
	case nil:
		return "sends a request that the worker cannot read"
	case *kmsg.InitProducerIDRequest:
		if req.TransactionalID != nil {
			return usesTransactions
		}
	case *kmsg.JoinGroupRequest:
		if req.ProtocolType != "consumer" {
			return fmt.Sprintf("uses the group protocol %q, which cannot be paused", req.ProtocolType)
		}
		for _, p := range req.Protocols {
			if p.Name == quirks.StreamsAssignor {
				return usesStreams
			}
		}
	case *kmsg.SyncGroupRequest:
		for _, a := range req.GroupAssignment {
			if _, ok := quirks.DecodeAssignment(a.MemberAssignment); !ok && len(a.MemberAssignment) > 0 {
				return "assigns partitions in a format of its own, which cannot be paused"
			}
		}
	case *kmsg.AlterConfigsRequest:
		for _, r := range req.Resources {
			if api.IsGroupConfig(r.ResourceType) {
				return changesGroups
			}
		}
	case *kmsg.IncrementalAlterConfigsRequest:
		for _, r := range req.Resources {
			if api.IsGroupConfig(r.ResourceType) && api.ViewOf(req) == "" {
				return changesGroups
			}
		}
	}
	return ""
}

// objectToFramework returns why the framework that sends a join cannot work with a part's partitions, or "".
func (m *Machine) objectToFramework(req kmsg.Request) string {
	switch req := req.(type) {
	case *kmsg.JoinGroupRequest:
		for _, p := range req.Protocols {
			if reason := m.objectToSubscription(req.Group, p.Name, subscribedTopics(p)); reason != "" {
				return reason
			}
		}
	case *kmsg.ConsumerGroupHeartbeatRequest:
		return m.objectToSubscription(req.Group, "", req.SubscribedTopicNames)
	}
	return ""
}

func (m *Machine) objectToSubscription(id, assignor string, topics []string) string {
	framework := quirks.FrameworkOf(assignor, id, topics)
	hasChangelog := slices.ContainsFunc(topics, func(topic string) bool { return quirks.IsChangelog(assignor, id, topic) })
	isOwnGroup := id == m.task.Group
	getsRecords := isOwnGroup || m.mayRead(id)

	switch {
	case hasChangelog && getsRecords:
		return fmt.Sprintf("uses %s with state, whose changelogs it would share with production", framework.Name)
	case framework.LoadsTable && m.task.HasTable && isOwnGroup && !m.task.IsByKey():
		return fmt.Sprintf("uses %s with the table %s, in which copies that share a key would overwrite each other's "+
			"values (only --by-key keeps them apart)", framework.Name, quirks.TableOf(id))
	case framework.ChecksAssignment && isOwnGroup:
		return fmt.Sprintf("uses %s, whose assignor cannot be limited to some partitions", framework.Name)
	}
	return ""
}

// SawTLS records that a client has started a TLS handshake with a worker that has no certificate.
func (m *Machine) SawTLS() { m.objectToSecurity("started a TLS handshake with the worker") }

// SASLRefused records that a broker does not offer the SASL mechanism that a client has asked for.
func (m *Machine) SASLRefused() {
	m.objectToSecurity("sent a SASL request, which the broker has refused")
}

// objectToSecurity fails a part that has not begun. Afterwards, the client is not the consumer.
func (m *Machine) objectToSecurity(what string) {
	text := "the application " + what + ": turn its TLS and SASL off, and give their settings to --upstream-config"
	if m.sawJoin {
		m.warn(text)
		return
	}
	m.failf(NotJoined, "%s", text)
}

// checkCommit fails the part if a commit covers records that have not been delivered.
func (m *Machine) checkCommit(req *kmsg.OffsetCommitRequest) {
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			c := m.cursorOf(t.Topic, t.TopicID, p.Partition)
			if c == nil {
				continue
			}
			c.lastCommit = p.Offset
			if req.MemberID != "" && p.Offset > max(c.Start, c.committed) {
				// It may have got its partition since the latest snapshot.
				m.holders[req.MemberID] = true
			}
			if p.Offset > c.next {
				m.failf(Skipped, "the application committed offset %d of %s, but has fetched only up to %d: "+
					"it seeks by itself, or the records have expired", p.Offset, c.name(), c.next)
			}
		}
	}
}
