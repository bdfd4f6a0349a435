package ownership

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// scriptUpstream models one group in the upstream cluster, as package mirror presents it. Placeholders are named p1, p2
// and so on. A member whose name starts with "sidecar" is the placeholder of another sidecar cluster.
type scriptUpstream struct {
	s                *script
	kind             api.GroupType
	members          []string // other than the placeholder
	offsets, pending map[group.Partition]int64
	logStarts        map[group.Partition]int64
	logEnds          map[group.Partition]int64 // nil in the scripts that are not about starts
	config           map[string]*string

	claim        Claim
	generation   int32 // it increases when the placeholder joins or leaves
	subscription []string
	open         bool // others can join, and then wait
	rebalancing  bool
	heardAt      time.Time
	placeholders int

	failures map[string]error // by kind of action, "relay" or "all"
	holds    map[string]bool

	readDenied, hadMembers, lacksTopicIDs bool
	deniedTopics, hiddenTopics            []string
}

func newScriptUpstream(s *script) *scriptUpstream {
	return &scriptUpstream{
		s: s, offsets: map[group.Partition]int64{}, pending: map[group.Partition]int64{},
		logStarts: map[group.Partition]int64{}, failures: map[string]error{}, holds: map[string]bool{},
	}
}

// command runs one of:
//
//	join NAME, leave NAME            a member that bypasses the sidecars
//	commit orders/0:5…               by such a member or a tool
//	revert orders/0:5…               set offsets despite the placeholder
//	txn orders/0:5…                  likewise, in a transaction
//	commit-txn, abort-txn            end the open transaction
//	delete, delete-offsets orders/0… as kafka-consumer-groups.sh does
//	log-start orders/0:5…            delete the records before these offsets
//	log-end orders/0:5…              from now on, members consume orders, and its other logs are empty
//	no-topic-ids                     report no topic ids from now on
//	recreate TOPIC                   delete a topic's offsets, as Kafka does with the topic
//	type consumer                    change the group's type
//	configure NAME=VALUE
//	count-joins                      print how many placeholders there have been
//	evict                            remove the placeholder
//	fail ERROR KIND…                 fail these actions; the error "timeout" is the lack of a response
//	delay KIND                       execute the next such action only at "finish"
//	deny-read                        report that the Read ACL on the group is missing
//	deny-topic TOPIC                 revoke the Read ACL on a topic
//	hide-topic TOPIC                 revoke Describe too
//	recover                          stop failing
//	hold KIND                        execute the next such action or "txn", but keep its result until "finish"
func (u *scriptUpstream) command(words []string) {
	u.expire()
	verb, args := words[0], words[1:]
	if u.claim != (Claim{}) && (verb == "join" && !u.open || verb == "commit" || verb == "delete") {
		u.s.printf("%s: refused because of the placeholder", verb)
		return
	}
	switch verb {
	case "join":
		u.members = append(u.members, args[0])
		u.rebalancing, u.hadMembers = true, true
	case "leave":
		u.remove(args[0])
		u.rebalancing = true
	case "commit", "revert":
		scriptPut(u.offsets, u.s.offsets(args))
	case "txn":
		scriptPut(u.pending, u.s.offsets(args))
	case "commit-txn":
		maps.Copy(u.offsets, u.pending)
		clear(u.pending)
	case "abort-txn":
		clear(u.pending)
	case "delete":
		clear(u.offsets)
		u.kind = api.NoGroup
	case "delete-offsets":
		for _, o := range u.s.offsets(args) {
			if !u.deleteOffset(o.Partition) {
				u.s.printf("%s: GROUP_SUBSCRIBED_TO_TOPIC", verb)
			}
		}
	case "log-start":
		scriptPut(u.logStarts, u.s.offsets(args))
	case "log-end":
		u.logEnds = map[group.Partition]int64{}
		scriptPut(u.logEnds, u.s.offsets(args))
	case "no-topic-ids":
		u.lacksTopicIDs = true
	case "recreate":
		maps.DeleteFunc(u.offsets, func(p group.Partition, _ int64) bool { return p.Topic == args[0] })
	case "type":
		u.kind = api.GroupType(args[0])
	case "configure":
		name, value, _ := strings.Cut(args[0], "=")
		u.config = map[string]*string{name: &value}
	case "count-joins":
		u.s.printf("%d placeholders have joined", u.placeholders)
	case "evict":
		u.removePlaceholder()
	case "fail":
		for _, kind := range args[1:] {
			u.failures[kind] = u.s.errorNamed(args[0])
		}
	case "recover":
		clear(u.failures)
		u.readDenied = false
		u.deniedTopics = nil
		u.hiddenTopics = nil
	case "deny-topic":
		u.deniedTopics = args
	case "hide-topic":
		u.deniedTopics = args
		u.hiddenTopics = args
	case "deny-read":
		u.readDenied = true
	case "delay":
		u.holds["request "+args[0]] = true
	case "hold":
		u.holds[args[0]] = true
	default:
		u.s.t.Fatalf("unknown command %s", verb)
	}
}

func (u *scriptUpstream) takeHold(kind string) bool {
	defer delete(u.holds, kind)
	return u.holds[kind]
}

func (u *scriptUpstream) remove(member string) {
	u.members = slices.DeleteFunc(u.members, func(m string) bool { return m == member })
}

func (u *scriptUpstream) expire() {
	if u.s.now.Sub(u.heardAt) >= ClaimSession {
		u.removePlaceholder()
	}
}

func (u *scriptUpstream) removePlaceholder() {
	if u.claim != (Claim{}) {
		u.claim = Claim{}
		u.generation++
	}
}

func (u *scriptUpstream) isEmpty() bool { return u.claim == Claim{} && len(u.members) == 0 }

func (u *scriptUpstream) deleteOffset(p group.Partition) bool {
	if u.claim != (Claim{}) && slices.Contains(u.subscription, p.Topic) {
		return false
	}
	delete(u.offsets, p)
	return true
}

// authenticate checks a request from the placeholder, which also counts as its heartbeat.
func (u *scriptUpstream) authenticate(as Claim) *kerr.Error {
	switch {
	case u.claim == Claim{}:
		return kerr.UnknownMemberID
	case u.claim.MemberID != as.MemberID:
		return kerr.FencedInstanceID
	case u.claim != as:
		return kerr.IllegalGeneration
	}
	u.heardAt = u.s.now
	return nil
}

func (u *scriptUpstream) describe() UpstreamGroup {
	g := UpstreamGroup{Type: u.kind, Members: slices.Clone(u.members), MemberIDs: slices.Clone(u.members)}
	if g.Type == api.NoGroup && (!u.isEmpty() || len(u.offsets) > 0) {
		g.Type = api.ClassicGroup
	}
	g.ReadDenied, g.HadMembers = u.readDenied, g.Type == api.ClassicGroup && (u.hadMembers || u.generation > 0)
	g.Stable = g.Type == api.ClassicGroup && !u.isEmpty()
	for _, name := range u.members {
		if strings.HasPrefix(name, "sidecar") {
			g.OtherClaims++
		}
	}
	if u.claim != (Claim{}) {
		g.Holder, g.HolderID = u.claim.MemberID, u.claim.MemberID
		g.Waiting, g.Members, g.MemberIDs = g.Members, nil, nil
	}
	return g
}

// execute returns the result of an action, and how long it takes.
func (u *scriptUpstream) execute(a *Action) (*Result, time.Duration) {
	u.expire()
	r := &Result{Err: cmp.Or(u.failures[a.Kind.String()], u.failures["all"])}
	if r.Err == nil && a.Claim != (Claim{}) && a.Kind != Read && a.Kind != Leave {
		if err := u.authenticate(a.Claim); err != nil {
			r.Err = err
		}
	} else if r.Err == nil && a.Kind == Write && !u.isEmpty() {
		r.Err = kerr.UnknownMemberID
	}
	var code *kerr.Error
	switch {
	case a.Kind == FindStarts && r.Err != nil:
		return &Result{Unstarted: a.Partitions}, 0
	case a.Kind == WriteConfig && r.Err != nil:
		return &Result{ConfigErr: r.Err}, 0
	case a.Kind == Write && errors.As(r.Err, &code):
		r = &Result{Codes: map[group.Partition]int16{}}
		for _, o := range a.Offsets {
			r.Codes[o.Partition] = code.Code
		}
		return r, 0
	case (a.Kind == DeleteGroup || a.Kind == DeleteOffsets) && api.IsDenied(r.Err):
		return &Result{NotDeleted: true}, 0
	case a.Kind == DeleteOffsets && api.IsRejection(r.Err):
		return &Result{}, 0 // package mirror ignores it
	case r.Err != nil:
		return r, 0
	}
	switch a.Kind {
	case Describe:
		r.Group = u.describe()
		if a.WithStarts && len(u.members) > 0 {
			u.findStarts(u.withoutOffset(), r)
		}
	case FindStarts:
		u.findStarts(a.Partitions, r)
	case Read:
		if r.Group = u.describe(); len(r.Group.Members) == 0 && !r.Group.ExcludesClassic() {
			u.read(a, r, !a.OnlyIfUnclaimed || r.Group.Holder == "")
		}
	case ReadPending:
		u.read(a, r, true)
	case Check:
		if u.rebalancing {
			r.Err = kerr.RebalanceInProgress
		}
	case Join:
		return u.join(a)
	case Write:
		u.write(a, r)
	case Leave:
		if a.Claim == (Claim{}) || a.Claim.MemberID == u.claim.MemberID {
			u.removePlaceholder()
		}
	case DeleteOffsets:
		for _, p := range a.Partitions {
			u.deleteOffset(p)
		}
	case DeleteGroup:
		if !u.isEmpty() {
			return &Result{Err: kerr.NonEmptyGroup}, 0
		}
		clear(u.offsets)
	case WriteConfig:
		u.config = a.Config
	}
	return r, 0
}

func (u *scriptUpstream) withoutOffset() (partitions []group.Partition) {
	for i := range int32(scriptPartitions) {
		p := group.Partition{Topic: "orders", Index: i}
		if _, hasOffset := u.offsets[p]; !hasOffset {
			partitions = append(partitions, p)
		}
	}
	return partitions
}

func (u *scriptUpstream) findStarts(partitions []group.Partition, r *Result) {
	if u.logEnds == nil {
		return
	}

	r.Starts = map[group.Partition]int64{}
	for _, p := range partitions {
		if u.logEnds[p] > u.logStarts[p] {
			r.Unstarted = append(r.Unstarted, p)
		} else {
			r.Starts[p] = u.logStarts[p]
		}
	}
}

func (u *scriptUpstream) join(a *Action) (r *Result, takes time.Duration) {
	if len(u.members) > 0 && (u.claim == Claim{} || !a.Offer.IsOpen()) {
		return &Result{Err: kerr.InconsistentGroupProtocol}, 0
	}
	if u.isEmpty() {
		takes = 3 * time.Second // group.initial.rebalance.delay.ms
	}
	tookOver := !u.isEmpty() && a.Claim == Claim{}
	u.generation++
	u.claim.Generation, u.subscription, u.open, u.rebalancing = u.generation, a.Offer.Topics, a.Offer.IsOpen(), false
	if a.Claim == (Claim{}) {
		u.placeholders++
		u.claim.MemberID = fmt.Sprint("p", u.placeholders)
	}
	u.kind, u.heardAt = api.ClassicGroup, u.s.now.Add(takes)
	return &Result{Claim: u.claim, TookOver: tookOver, Shared: len(u.members) > 0}, takes
}

func (u *scriptUpstream) write(a *Action, r *Result) {
	r.Codes = map[group.Partition]int16{}
	for _, o := range a.Offsets {
		if slices.Contains(u.deniedTopics, o.Topic) {
			r.Codes[o.Partition] = kerr.TopicAuthorizationFailed.Code
		} else {
			u.offsets[o.Partition] = o.Offset
		}
	}
}

func (u *scriptUpstream) read(a *Action, r *Result, withPending bool) {
	r.Hidden = u.hiddenTopics
	r.Offsets = slices.DeleteFunc(scriptOffsetList(u.offsets), func(o group.Offset) bool {
		return slices.Contains(u.hiddenTopics, o.Topic)
	})
	if a.WithConfig {
		r.Config = u.config
	}
	if a.WithLogStarts {
		r.LogStarts = map[group.Partition]int64{}
		for _, topic := range a.Topics {
			for i := range int32(scriptPartitions) {
				p := group.Partition{Topic: topic, Index: i}
				r.LogStarts[p] = u.logStarts[p]
			}
		}
	}
	if !withPending {
		return
	}
	topics := slices.Clone(a.Topics)
	for _, o := range r.Offsets {
		topics = append(topics, o.Topic)
	}
	r.Checked, r.Absent = slices.Compact(slices.Sorted(slices.Values(topics))), map[group.Partition]bool{}
	for _, topic := range r.Checked {
		for i := range int32(scriptPartitions) {
			p := group.Partition{Topic: topic, Index: i}
			if _, is := u.pending[p]; is {
				r.Pending = append(r.Pending, p)
			} else if offset, has := u.offsets[p]; !has || offset == none {
				r.Absent[p] = true
			}
		}
	}
}

// serve responds to a relayed request. A relayed member's id is its client's name.
func (u *scriptUpstream) serve(c *scriptCall, as Claim) (kmsg.Response, error) {
	u.expire()
	var refusal *kerr.Error
	if err := cmp.Or(u.failures["relay"], u.failures["all"]); errors.As(err, &refusal) {
		return api.ErrorResponse(c.Body, refusal.Code), nil
	} else if err != nil {
		return nil, err
	}
	name := c.client.name
	switch req := c.Body.(type) {
	case *kmsg.JoinGroupRequest, *kmsg.ConsumerGroupHeartbeatRequest:
		if g := u.describe(); g.Holder != "" || g.OtherClaims > 0 {
			refusal = kerr.InconsistentGroupProtocol
			break
		}
		u.remove(name)
		u.members = append(u.members, name)
		if req.Key() == int16(kmsg.JoinGroup) {
			return &kmsg.JoinGroupResponse{MemberID: name, Generation: 1}, nil
		}
	case *kmsg.HeartbeatRequest:
		if !slices.Contains(u.members, req.MemberID) {
			refusal = kerr.UnknownMemberID
		}
	case *kmsg.LeaveGroupRequest:
		u.remove(req.MemberID)
	case *kmsg.OffsetCommitRequest:
		if !slices.Contains(u.members, req.MemberID) && (req.MemberID != "" || !u.isEmpty()) {
			refusal = kerr.UnknownMemberID
			break
		}
		for _, t := range req.Topics {
			u.offsets[group.Partition{Topic: t.Topic, Index: t.Partitions[0].Partition}] = t.Partitions[0].Offset
		}
	case *kmsg.TxnOffsetCommitRequest:
		if as != (Claim{}) {
			refusal = u.authenticate(as)
		} else if c.verdict != RelayOffsets && req.MemberID != "" && !slices.Contains(u.members, req.MemberID) {
			refusal = kerr.UnknownMemberID
		}
		for _, t := range req.Topics {
			if refusal == nil {
				u.pending[group.Partition{Topic: t.Topic, Index: t.Partitions[0].Partition}] = t.Partitions[0].Offset
			}
		}
	case *kmsg.OffsetFetchRequest:
		if len(u.pending) > 0 {
			refusal = kerr.UnstableOffsetCommit
			break
		}
		resp := &kmsg.OffsetFetchResponse{Version: req.Version}
		for _, o := range scriptOffsetList(u.offsets) {
			resp.Topics = append(resp.Topics, kmsg.OffsetFetchResponseTopic{Topic: o.Topic,
				Partitions: []kmsg.OffsetFetchResponseTopicPartition{{Partition: o.Index, Offset: o.Offset}}})
		}
		return resp, nil
	case *kmsg.DeleteGroupsRequest:
		refusal = kerr.NonEmptyGroup
		if u.isEmpty() {
			refusal, u.kind = nil, api.NoGroup
			clear(u.offsets)
		}
	default:
		u.s.t.Fatalf("the model cannot serve %T", req)
	}
	if refusal != nil {
		return api.ErrorResponse(c.Body, refusal.Code), nil
	}
	return api.ErrorResponse(c.Body, 0), nil
}

func scriptPut(to map[group.Partition]int64, offsets []group.Offset) {
	for _, o := range offsets {
		to[o.Partition] = o.Offset
	}
}

func scriptOffsetList(offsets map[group.Partition]int64) (list []group.Offset) {
	for _, p := range slices.SortedFunc(maps.Keys(offsets), group.Partition.Compare) {
		id, _, _ := scriptTopics{}.Topic(p.Topic)
		list = append(list, group.Offset{Partition: p, Offset: offsets[p], LeaderEpoch: -1, TopicID: id})
	}
	return list
}

func (s *script) errorNamed(name string) error {
	for code := int16(-1); code < 128; code++ {
		if err := kerr.TypedErrorForCode(code); err != nil && err.Message == name {
			return err
		}
	}
	if name != "timeout" {
		s.t.Fatalf("unknown error %s", name)
	}
	return errors.New(name)
}

func scriptErrorName(err error) string {
	name, _, _ := strings.Cut(err.Error(), ": ")
	return name
}

func scriptCodeName(code int16) string {
	if code == 0 {
		return "ok"
	}
	return kerr.TypedErrorForCode(code).Message
}
