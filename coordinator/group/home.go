package group

import (
	"bytes"
	"encoding/binary"
	"time"
)

// Home is where a group is coordinated: here, at the upstream, or on the way. Its record shows how far the move has
// come, so that the next active sidecar can continue it; each step may be repeated.
type Home int16

// The homes, in the order in which a group that is handed over and adopted again goes through them.
const (
	Here      Home = iota // no record
	Returning             // its members here are sent away
	Writing               // none are left, and nobody may commit: the group's offsets are written to the upstream
	Vacating              // they are there: the placeholder leaves the group to others
	Upstream
	Adopting // its members there are sent away
	Claiming // none are left: the placeholder joins, and the group's offsets are taken over
)

// String is for the log and for users, who see the last two as one.
func (h Home) String() string {
	return [...]string{"here", "returning", "writing", "vacating", "upstream", "adopting", "adopting"}[h]
}

// Reason is why a group is not at home here. A version that does not know a reason sees none.
type Reason int16

// The reasons.
const (
	Asked       Reason = iota // somebody requested it
	Transacts                 // it commits in transactions, which the upstream decides
	IsShare                   // it is a share group (KIP-932),
	IsStreams                 // or a streams group (KIP-1071): their data cannot leave the brokers
	WasConsumer               // it had the consumer protocol there (KIP-848), and nobody has adopted it
)

// OnlyThere says that no group of that kind can be at home here.
func (r Reason) OnlyThere() bool { return r == IsShare || r == IsStreams }

// Home says where the group is coordinated.
func (s *State) Home(id string) Home {
	home, _ := decodeHome(s.ownerRecords[id])
	return home
}

// Reason says why the group is not at home here.
func (s *State) Reason(id string) Reason {
	_, why := decodeHome(s.ownerRecords[id])
	return why
}

// Moved says whether any group is not at home here.
func (s *State) Moved() bool { return len(s.ownerRecords) > 0 }

// Homes gives the groups that are not, or not quite, at home here.
func (s *State) Homes() map[string]Home {
	if len(s.ownerRecords) == 0 {
		return nil
	}
	all := make(map[string]Home, len(s.ownerRecords))
	for id, value := range s.ownerRecords {
		all[id], _ = decodeHome(value)
	}
	return all
}

// decodeHome takes an unreadable record for the upstream's: two coordinators are worse than none.
func decodeHome(value []byte) (Home, Reason) {
	if value == nil {
		return Here, Asked
	}
	r := reader{b: value}
	version, home := r.int16(), Home(r.int16())
	if r.bad || version != homeVersion || home <= Here || home > Claiming {
		return Upstream, Asked
	}
	why := Reason(r.int16())
	if r.bad { // there is none
		why = Asked
	}
	return home, why
}

func encodeHome(h Home, why Reason) []byte {
	value := binary.BigEndian.AppendUint16(make([]byte, 0, 6), uint16(homeVersion))
	value = binary.BigEndian.AppendUint16(value, uint16(h))
	if why != Asked {
		value = binary.BigEndian.AppendUint16(value, uint16(why))
	}
	return value
}

// Move notes the progress of a group's move.
func (s *State) Move(now time.Time, id string, to Home) Effects {
	return s.MoveFor(now, id, to, s.Reason(id))
}

// MoveFor also notes the reason for the move.
func (s *State) MoveFor(now time.Time, id string, to Home, why Reason) Effects {
	s.begin(now)
	s.putHome(id, to, why)
	return s.finish()
}

func (s *State) putHome(id string, to Home, why Reason) {
	var value []byte
	if to != Here {
		value = encodeHome(to, why)
	}
	if key := groupKey(keyHome, id); !bytes.Equal(s.Record(key), value) {
		s.put(privatePartition, key, value)
	}
}

// Used says whether the group is, or ever was, at home here.
func (s *State) Used(id string) bool {
	g := s.groups[id]
	return g != nil && (g.importRecord != nil || g.exists())
}

// Members is the number of known members that the group has here: none while inactive.
func (s *State) Members(id string) int {
	if g := s.groups[id]; g != nil {
		return g.machine().info().members
	}
	return 0
}

// HasConsumerProtocol says whether the group has members here that need a coordinator with the consumer protocol.
func (s *State) HasConsumerProtocol(id string) bool {
	n, is := s.groups[id].machine().(*consumerGroup)
	return is && len(n.byID) > n.classicMembers
}

// Generation is the group's generation here, 0 if it has none.
func (s *State) Generation(id string) int32 {
	if g := s.groups[id]; g != nil {
		return g.machine().info().generation
	}
	return 0
}

// CommittedTopics gives the topics for which the group has offsets here.
func (s *State) CommittedTopics(id string) (names []string) {
	if g := s.groups[id]; g != nil {
		for t := range g.offsets.all() {
			names = append(names, t.name())
		}
	}
	return names
}

// CommitsTo says whether the group has an offset here in a topic.
func (s *State) CommitsTo(id, topic string) bool {
	g := s.groups[id]
	return g != nil && g.topic(topic) != nil
}

// TakeOver makes the group at home here, with only its offsets from the upstream: those left here from before it was
// handed over are old.
func (s *State) TakeOver(now time.Time, id, kafka string, offsets []ImportedOffset) Effects {
	s.begin(now)
	g := s.addGroup(id)
	var old [][]byte
	for t, p := range g.allOffsets() {
		if !s.isLocalTopic(t.name()) {
			old = append(old, appendOffsetKey(nil, id, t.name(), p.partition))
		}
	}
	s.reserveRecords(len(old) + len(offsets) + 2)
	for _, key := range old {
		s.put(g.partition, key, nil)
	}
	s.takeOffsets(g, kafka, true, offsets)
	s.putHome(id, Here, Asked)
	return s.finish()
}

// Release frees the id of a group that has lived at the upstream, and is deleted there: its next use begins anew.
func (s *State) Release(now time.Time, id string) Effects {
	s.begin(now)
	if g := s.groups[id]; g != nil { // its data here from before it went there
		s.deleteGroup(g)
		if s.Record(groupKey(keyImported, id)) != nil {
			s.put(privatePartition, groupKey(keyImported, id), nil)
		}
	}
	s.putHome(id, Here, Asked)
	return s.finish()
}
