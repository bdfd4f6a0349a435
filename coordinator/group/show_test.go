package group

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// write prints the records and responses of a Step or Tick.
func (s *scriptRunner) write(out *strings.Builder, e Effects) {
	for _, r := range e.Records {
		if s.quiet {
			break
		}
		fmt.Fprintf(out, "  + %s\n", s.showRecord(r))
	}
	names := s.takeReplies(e)
	for i, r := range e.Replies {
		fence := ""
		if r.ReadBarrier {
			fence = " (fence)"
		}
		fmt.Fprintf(out, "%s: %s%s\n", names[i], showResponse(r.Response), fence)
	}
}

func (s *scriptRunner) showRecord(r Record) string {
	k, ok := parseKey(r.Key)
	if !ok {
		return fmt.Sprintf("unknown %x", r.Key)
	}
	if k.keyType >= keyEpochs {
		return showConsumerRecord(&k, r.Value)
	}
	name := map[int16]string{
		keyOffset:   "offset",
		keyGroup:    "group",
		keyRound:    "round",
		keySession:  "session",
		keyLastUsed: "seen",
		keyDeparted: "departed",
		keyImported: "imported",
		keyOwner:    "owner",
	}[k.keyType]
	switch k.keyType {
	case keySession:
		name += " " + strings.TrimRight(string(k.session[:]), "\x00")
	case keyOffset:
		name += fmt.Sprintf(" %s %s/%d", k.group, k.topic, k.partition)
	default:
		name += " " + string(k.group)
	}
	if r.Value == nil {
		return name + " tombstone"
	}
	switch k.keyType {
	case keyOffset:
		return name + " " + s.showOffset(r.Value)
	case keyGroup:
		c, _ := decodeGroup(r.Value)
		return name + " " + showGroup(c)
	case keyRound:
		c, _ := decodeRound(r.Value)
		return name + " " + showGroup(c)
	case keyDeparted:
		generation, departed, _ := decodeDeparted(r.Value)
		name += fmt.Sprintf(" generation=%d seats", generation)
		for i := range 8 * len(departed) {
			if departed.has(i) {
				name += fmt.Sprintf(" %d", i)
			}
		}
		return name
	case keyImported, keyOwner:
		return fmt.Sprintf("%s %q", name, r.Value)
	case keySession:
		v := decodeSession(r.Value)
		return fmt.Sprintf("%s highest %d done %b stamp %d.%d", name, v.highestOrdinal, v.doneMask, v.term, v.seq)
	default:
		g := group{lastUsedValue: r.Value}
		return fmt.Sprintf("%s at %s", name, s.at(g.storedLastUsed()))
	}
}

// at formats a time relative to the start of the script.
func (s *scriptRunner) at(ms int64) string {
	return duration(int32(ms - s.start.UnixMilli())).String()
}

func (s *scriptRunner) showOffset(value []byte) string {
	c, _ := decodeOffset(value)
	text := fmt.Sprintf("%d@%d %q at %s", c.offset, c.leaderEpoch, abbreviate(string(c.metadata)), s.at(c.committedAt))
	if c.topicID == [16]byte{} {
		text += " without id"
	} else if c.topicID[15] != 1 {
		text += fmt.Sprintf(" id %d", c.topicID[15])
	}
	if c.topicID != [16]byte{} && c.idConfirmedAt == 0 {
		text += " unconfirmed"
	}
	if c.expiresAt != -1 {
		text += " expires " + s.at(c.expiresAt)
	}
	return text
}

func abbreviate(s string) string {
	if len(s) > 20 {
		return fmt.Sprintf("%s…(%d)", s[:8], len(s))
	}
	return s
}

func showGroup(c *classicGroup) string {
	text := fmt.Sprintf("%s generation=%d", c.state, c.generation)
	if c.protocolType != nil {
		text += " type=" + show(c.protocolType)
	}
	if c.protocol != nil {
		text += " protocol=" + show(c.protocol)
	}
	if c.leader != "" {
		text += " leader=" + c.leader
	}
	for _, m := range c.members {
		text += " [" + m.id
		if m.instance != nil {
			text += " instance=" + show(m.instance)
		}
		for _, p := range m.protocols {
			text += fmt.Sprintf(" %s:%s", p.name, showBytes(p.metadata))
		}
		if c.state == stable {
			text += " -> " + showBytes(m.assignment)
		}
		text += "]"
	}
	return text
}

func showBytes(b []byte) string {
	var m kmsg.ConsumerMemberMetadata
	if len(b) > 4 && b[0] == 0 {
		if err := m.ReadFrom(b); err == nil {
			return "sub(" + strings.Join(m.Topics, ",") + ")"
		}
	}
	if text := string(b); strconv.Quote(text) == `"`+text+`"` {
		return abbreviate(text)
	}
	return fmt.Sprintf("0x%x", b)
}

func showResponse(resp kmsg.Response) string {
	switch r := resp.(type) {
	case *kmsg.JoinGroupResponse:
		text := fmt.Sprintf("%s member=%s", errName(r.ErrorCode), r.MemberID)
		if r.ErrorCode != 0 {
			return text
		}
		text += fmt.Sprintf(" generation=%d protocol=%s leader=%s", r.Generation, show(r.Protocol), r.LeaderID)
		if r.SkipAssignment {
			text += " skip"
		}
		for _, m := range r.Members {
			text += fmt.Sprintf(" [%s %s]", m.MemberID, showBytes(m.ProtocolMetadata))
		}
		return text
	case *kmsg.SyncGroupResponse:
		if r.ErrorCode != 0 {
			return errName(r.ErrorCode)
		}
		assignment := showBytes(r.MemberAssignment)
		if a := kmsg.NewConsumerMemberAssignment(); a.ReadFrom(r.MemberAssignment) == nil {
			assignment = fmt.Sprint(Assignment(r.MemberAssignment))
		}
		return fmt.Sprintf("NONE %s/%s assignment=%s", show(r.ProtocolType), show(r.Protocol), assignment)
	case *kmsg.HeartbeatResponse:
		return errName(r.ErrorCode)
	case *kmsg.LeaveGroupResponse:
		text := errName(r.ErrorCode)
		for _, m := range r.Members {
			text += fmt.Sprintf(" [%s@%s %s]", m.MemberID, show(m.InstanceID), errName(m.ErrorCode))
		}
		return text
	case *kmsg.OffsetCommitResponse:
		var parts []string
		for _, t := range r.Topics {
			for _, p := range t.Partitions {
				parts = append(parts, fmt.Sprintf("%s/%d %s", nameOf(t.Topic, t.TopicID), p.Partition, errName(p.ErrorCode)))
			}
		}
		return strings.Join(parts, ", ")
	case *kmsg.OffsetFetchResponse:
		return showFetched(r)
	case *kmsg.OffsetDeleteResponse:
		parts := []string{errName(r.ErrorCode)}
		for _, t := range r.Topics {
			for _, p := range t.Partitions {
				parts = append(parts, fmt.Sprintf("%s/%d %s", t.Topic, p.Partition, errName(p.ErrorCode)))
			}
		}
		return strings.Join(parts, ", ")
	case *kmsg.ListGroupsResponse:
		text := errName(r.ErrorCode)
		for _, g := range r.Groups {
			text += fmt.Sprintf(" [%s %q %s %s]", g.Group, g.ProtocolType, g.GroupState, g.GroupType)
		}
		return text
	case *kmsg.ConsumerGroupHeartbeatResponse:
		return showBeat(r)
	case *kmsg.ConsumerGroupDescribeResponse:
		return showConsumersDescribed(r)
	case *kmsg.DescribeGroupsResponse:
		return showDescribed(r)
	case *kmsg.DeleteGroupsResponse:
		var parts []string
		for _, g := range r.Groups {
			parts = append(parts, g.Group+" "+errName(g.ErrorCode))
		}
		return strings.Join(parts, ", ")
	}
	return fmt.Sprintf("%T", resp)
}

func nameOf(name string, id [16]byte) string {
	if name == "" {
		return "id:" + strings.TrimRight(string(id[:15]), "\x00")
	}
	return name
}

func showFetched(r *kmsg.OffsetFetchResponse) string {
	var groups []string
	one := func(topic string, p, epoch int32, offset int64, metadata *string, code int16) string {
		text := fmt.Sprintf("%s/%d %d@%d", topic, p, offset, epoch)
		if *metadata != "" {
			text += " " + abbreviate(*metadata)
		}
		if code != 0 {
			text += " " + errName(code)
		}
		return text
	}
	var parts []string
	for _, t := range r.Topics {
		for _, p := range t.Partitions {
			parts = append(parts, one(t.Topic, p.Partition, p.LeaderEpoch, p.Offset, p.Metadata, p.ErrorCode))
		}
	}
	if len(r.Groups) == 0 {
		return fmt.Sprintf("%s {%s}", errName(r.ErrorCode), strings.Join(parts, ", "))
	}
	for _, g := range r.Groups {
		parts = nil
		for _, t := range g.Topics {
			for _, p := range t.Partitions {
				parts = append(parts, one(nameOf(t.Topic, t.TopicID), p.Partition, p.LeaderEpoch, p.Offset, p.Metadata, p.ErrorCode))
			}
		}
		groups = append(groups, fmt.Sprintf("%s %s {%s}", g.Group, errName(g.ErrorCode), strings.Join(parts, ", ")))
	}
	return strings.Join(groups, " ")
}

func showDescribed(r *kmsg.DescribeGroupsResponse) string {
	var groups []string
	for _, g := range r.Groups {
		text := fmt.Sprintf("%s %s %s type=%q protocol=%q", g.Group, errName(g.ErrorCode), g.State, g.ProtocolType, g.Protocol)
		if g.AuthorizedOperations != -2147483648 {
			text += fmt.Sprintf(" operations=%d", g.AuthorizedOperations)
		}
		for _, m := range g.Members {
			text += fmt.Sprintf(" [%s %s %s%s %q -> %q]", m.MemberID, show(m.InstanceID), m.ClientID, m.ClientHost, showBytes(m.ProtocolMetadata), showBytes(m.MemberAssignment))
		}
		groups = append(groups, text)
	}
	return strings.Join(groups, "; ")
}

// dump prints the whole state.
func (s *scriptRunner) dump(out *strings.Builder) {
	for _, id := range s.state.sortedGroups() {
		g := s.state.groups[id]
		if g.importRecord != nil && !g.exists() {
			continue
		}
		c := classicIn(g)
		fmt.Fprintf(out, "%s: %s", id, showGroup(c))
		var pending []string
		for p := range c.pending {
			pending = append(pending, p)
		}
		slices.Sort(pending)
		for _, p := range pending {
			fmt.Fprintf(out, " pending=%s", p)
		}
		for _, m := range c.members {
			if m.join.call != 0 || m.sync.call != 0 {
				fmt.Fprintf(out, " parked=%s", m.id)
			}
		}
		out.WriteString("\n")
		for t, p := range g.allOffsets() {
			fmt.Fprintf(out, "  %s/%d %s\n", t.name(), p.partition, s.showOffset(p.value))
		}
	}
	for _, id := range slices.SortedFunc(maps.Keys(s.state.sessions.byID), func(a, b Session) int { return slices.Compare(a[:], b[:]) }) {
		e := s.state.sessions.byID[id]
		v := decodeSession(e.value)
		fmt.Fprintf(out, "session %s highest %d done %b stamp %d.%d\n", strings.TrimRight(string(e.id[:]), "\x00"), v.highestOrdinal, v.doneMask, v.term, v.seq)
	}
}
