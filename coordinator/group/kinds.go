package group

import (
	"iter"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// groupType is a protocol by which the members of a group share its partitions. Each has a file, or several, of its name, and registers
// itself there.
type groupType struct {
	records []recordType // the first one goes last when a group is deleted, or gets another kind
	// load makes the state machine of a group from its records, and arms its timers.
	load func(*State, *group)
	// serve executes a request of the protocol, and says whether it was one. A group may be new, or of another kind.
	serve func(*State, *Input) bool
}

// groupTypes are all of them, in the order of their files.
var groupTypes []*groupType

func register(k *groupType) {
	groupTypes = append(groupTypes, k)
	for i := range k.records {
		k.records[i].add(k)
	}
}

// machine is the state machine of a group's members: what all others ask of it, whatever its kind (Kafka's interface Group). What must
// outlast the activation is in the group's records. They are taken back only when an activation ends, and its machines with it: so a
// machine has nothing to undo, and the next one is made of the records that are left.
type machine interface {
	describer
	offsetPolicy
	memberHandler
	// flush yields the records that can wait for the end of a Step or Tick, once for all that has happened in it. A machine that has
	// some is in State.concluding.
	flush(*State)
	// stop stops the timers: the group is deleted, or gets another machine.
	stop(*State)
}

// describer is what lists, descriptions and reports of a group are made of (look.go).
type describer interface {
	info() groupInfo
	eachMember() iter.Seq[memberInfo]
	// addDetails adds what only a report on this group has. The members are there already, in their order.
	addDetails(*State, *Look)
}

// offsetPolicy is what the rules of offsets ask.
type offsetPolicy interface {
	// validateCommit gives the error of a commit; a good one is a sign of life. Who commits by hand has no member id and an epoch below 0. The
	// epoch of a classic member is its generation. The partitions are in State.in, if they matter.
	validateCommit(s *State, member string, instance *string, epoch int32) int16
	// committed notes that the member, if it is one, has committed something.
	committed(s *State, member string)
	// validateFetch gives the error of a member's offset fetch. Others have no member id and an epoch below 0.
	validateFetch(member *string, epoch int32) int16
	// subscribesTo says whether members read the topic, or may do so: then its offsets are neither deleted nor expire.
	subscribesTo(topic string) bool
	// retention gives the start of the retention time of all offsets in Unix milliseconds, -1 for that of each one's commit, and
	// whether they expire now at all.
	retention() (from int64, expire bool)
	// topicName gives the name of a topic id, if the group itself keeps it.
	topicName(id [16]byte) (string, bool)
}

// memberHandler is what requests of members ask. Those of the classic protocol come to groups of other kinds, too: a group of KIP-848 has
// members of both protocols while its consumers are upgraded.
type memberHandler interface {
	join(*State, *joinRequest)
	sync(*State, *kmsg.SyncGroupRequest)
	heartbeat(*State, *kmsg.HeartbeatRequest) int16
	leave(*State, []kmsg.LeaveGroupRequestMember) (codes []int16)
	// mayWrite is State.MayWrite for a request of a member, or of a client that is to be one.
	mayWrite(*Input) bool
	// explainRejection says what the members have against a refused request, and the way out; empty: nothing that others could not say.
	explainRejection(*State, kmsg.Request, Ground) (why, hint string)
}

// machineBase is what the state machines of all kinds have.
type machineBase struct {
	impl      machine // the state machine itself
	group     *group
	causes    []Cause    // of the next rebalance
	rebalance *Rebalance // the current one; nil: there is none
}

// identity is who a member is, of whatever kind.
type identity struct {
	id                   string
	instance             *string // of a static member
	clientID, clientHost string
}

// consumerType is the protocol type whose subscriptions the coordinator can read.
const consumerType = "consumer"
