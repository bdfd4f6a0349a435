package ownership

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// scriptSession is so long that classic members need no heartbeats.
const scriptSession = 20 * 24 * time.Hour

// scriptClient is a consumer that remembers its last successful join.
type scriptClient struct {
	name, member string
	generation   int32
	ordinal      uint64
}

// scriptCall is a request without a response.
type scriptCall struct {
	Request
	client  *scriptClient
	label   string
	silent  bool      // it is shown only if it fails
	until   time.Time // when to route it again
	verdict Verdict
}

func (s *script) send(line string, silent bool) {
	words := strings.Fields(line)
	c := s.clients[words[0]]
	if c == nil {
		c = &scriptClient{name: words[0], generation: -1}
		s.clients[c.name] = c
	}
	body := c.request(s, words[1], words[2:])
	request := Request{Group: scriptGroup, Body: body, ClientID: c.name, Wait: &WaitState{}}
	copy(request.Session[:], c.name)
	s.route(&scriptCall{Request: request, client: c, label: c.name + " " + words[1], silent: silent})
}

// request builds one of:
//
//	join [TOPIC…]                  JoinGroup, by default for orders; SyncGroup follows silently
//	join-4s, commit-6k …           like join and commit, beyond the default limits on sessions and metadata
//	join-848                       the first ConsumerGroupHeartbeat
//	heartbeat, leave
//	commit orders/0:5…             OffsetCommit
//	txn orders/0:5…                TxnOffsetCommit
//	fetch [TOPIC…]                 OffsetFetch for stable offsets, by default in orders
//	fetch-all                      OffsetFetch without topics
//	delete-offsets orders/0…       OffsetDelete
//	delete                         DeleteGroups
func (c *scriptClient) request(s *script, verb string, args []string) kmsg.Request {
	if len(args) == 0 {
		args = []string{"orders"}
	}
	switch verb {
	case "join":
		metadata := (&kmsg.ConsumerMemberMetadata{Topics: args}).AppendTo(nil)
		return &kmsg.JoinGroupRequest{
			Version: 3, Group: scriptGroup, MemberID: c.member, ProtocolType: "consumer",
			SessionTimeoutMillis: int32(scriptSession.Milliseconds()), RebalanceTimeoutMillis: 1000,
			Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: metadata}},
		}
	case "join-4s":
		req := c.request(s, "join", args).(*kmsg.JoinGroupRequest)
		req.SessionTimeoutMillis = 4000
		return req
	case "commit-6k":
		req := c.request(s, "commit", args).(*kmsg.OffsetCommitRequest)
		req.Topics[0].Partitions[0].Metadata = new(strings.Repeat("x", 6000))
		return req
	case "join-848":
		return &kmsg.ConsumerGroupHeartbeatRequest{
			Version: 1, Group: scriptGroup, MemberID: c.name, RebalanceTimeoutMillis: 1000,
			SubscribedTopicNames: []string{"orders"}, Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{},
		}
	case "heartbeat":
		return &kmsg.HeartbeatRequest{Version: 3, Group: scriptGroup, MemberID: c.member, Generation: c.generation}
	case "leave":
		req := &kmsg.LeaveGroupRequest{Version: 2, Group: scriptGroup, MemberID: c.member}
		c.member, c.generation = "", -1
		return req
	case "commit":
		req := &kmsg.OffsetCommitRequest{Version: 8, Group: scriptGroup, MemberID: c.member, Generation: c.generation}
		for _, o := range s.offsets(args) {
			req.Topics = append(req.Topics, kmsg.OffsetCommitRequestTopic{Topic: o.Topic,
				Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Partition: o.Index, Offset: o.Offset}}})
		}
		return req
	case "txn":
		req := &kmsg.TxnOffsetCommitRequest{Version: 3, Group: scriptGroup}
		req.MemberID, req.Generation = c.member, c.generation
		for _, o := range s.offsets(args) {
			req.Topics = append(req.Topics, kmsg.TxnOffsetCommitRequestTopic{Topic: o.Topic,
				Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Partition: o.Index, Offset: o.Offset}}})
		}
		return req
	case "fetch":
		req := &kmsg.OffsetFetchRequest{Version: 7, Group: scriptGroup, RequireStable: true}
		for _, topic := range args {
			req.Topics = append(req.Topics, kmsg.OffsetFetchRequestTopic{Topic: topic, Partitions: []int32{0, 1}})
		}
		return req
	case "fetch-all":
		return &kmsg.OffsetFetchRequest{Version: 7, Group: scriptGroup}
	case "delete-offsets":
		req := &kmsg.OffsetDeleteRequest{Group: scriptGroup}
		for _, o := range s.offsets(args) {
			req.Topics = append(req.Topics, kmsg.OffsetDeleteRequestTopic{Topic: o.Topic,
				Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{Partition: o.Index}}})
		}
		return req
	case "delete":
		return &kmsg.DeleteGroupsRequest{Version: 2, Groups: []string{scriptGroup}}
	}
	s.t.Fatalf("unknown request %s", verb)
	return nil
}

func (s *script) route(c *scriptCall) {
	d := s.machine.Route(s.now, &c.Request)
	s.applyOutput()
	switch d.Verdict {
	case Serve:
		c.verdict = Serve
		s.execute(c)
		if s.hadMembers && api.TraitsOf(c.Body).Commits && !s.state.Info(scriptGroup).HadMembers {
			visitor := &scriptClient{name: "visitor"}
			for _, verb := range []string{"join", "leave"} {
				s.execute(&scriptCall{client: visitor, silent: true, Request: Request{Body: visitor.request(s, verb, nil)}})
				s.apply(s.state.Tick(s.now))
			}
		}
	case Relay, RelayOnce, RelayOffsets:
		c.verdict = d.Verdict
		s.relay(c, d.Claim)
	default:
		s.decline(c, d)
	}
}

// decline handles the verdicts Wait, Reject and Evict.
func (s *script) decline(c *scriptCall, d Decision) {
	switch {
	case d.Verdict == Wait:
		c.until, s.waiting = d.Until, append(s.waiting, c)
		if c.verdict != Wait {
			s.printf("%s: wait", c.label)
		}
	case d.Verdict == Evict:
		s.printf("%s: evict", c.label)
	case d.Problem.Cause != "":
		cause, _, _ := strings.Cut(d.Problem.Cause, " (")
		s.printf("%s: reject %s: %s", c.label, scriptCodeName(d.Code), cause)
	default:
		s.printf("%s: reject %s", c.label, scriptCodeName(d.Code))
	}
	if d.Code == kerr.UnknownMemberID.Code && c.Body.Key() == int16(kmsg.Heartbeat) {
		c.client.member, c.client.generation = "", -1
	}
	c.verdict = d.Verdict
}

func (s *script) execute(c *scriptCall) {
	s.calls, c.client.ordinal = append(s.calls, c), c.client.ordinal+1
	client := group.Client{ID: c.client.name, Ordinal: c.client.ordinal}
	copy(client.Session[:], client.ID)
	s.apply(s.state.Step(s.now, group.Input{
		Call: uint64(len(s.calls)), Request: c.Body, Client: client, NewID: fmt.Sprint(len(s.calls)),
		Topics: scriptTopics{},
	}))
}

func (s *script) reply(replies []group.Reply) {
	for _, r := range replies {
		s.respond(s.calls[r.Call-1], r.Response, "")
	}
	for _, r := range replies {
		if join, is := r.Response.(*kmsg.JoinGroupResponse); is && join.ErrorCode == 0 {
			c := s.calls[r.Call-1].client
			sync := &kmsg.SyncGroupRequest{Version: 3, Group: scriptGroup, MemberID: c.member, Generation: c.generation}
			s.execute(&scriptCall{client: c, label: c.name + " sync", silent: true, Request: Request{Body: sync}})
		}
	}
}

func (s *script) relay(c *scriptCall, as Claim) {
	resp, err := s.upstream.serve(c, as)
	at, how := s.now, ""
	if _, commits := c.Body.(*kmsg.TxnOffsetCommitRequest); commits && c.verdict == RelayOffsets {
		how = " as " + cmp.Or(as.MemberID, "nobody")
		if s.upstream.takeHold("txn") {
			at = time.Time{}
			s.printf("%s: %v%s: held", c.label, c.verdict, how)
		}
	}
	s.inFlight = append(s.inFlight, scriptResult{at, func(instead error) {
		d := timeout(c.Body)
		if err = cmp.Or(instead, err); err != nil {
			resp = nil
		}
		if txn, _ := resp.(*kmsg.TxnOffsetCommitResponse); how != "" {
			d = s.machine.Committed(s.now, &c.Request, as, txn)
		} else if resp != nil {
			g := s.upstream.describe()
			if api.FirstError(resp) == kerr.InconsistentGroupProtocol.Code {
				d = s.machine.Relayed(s.now, &c.Request, c.verdict, resp, &g)
			} else {
				d = s.machine.Relayed(s.now, &c.Request, c.verdict, resp, nil)
			}
		}
		switch s.applyOutput(); {
		case d.Verdict == Serve:
			s.respond(c, resp, how)
			return
		case resp == nil:
			s.printf("%s: %v%s: %s", c.label, c.verdict, how, scriptErrorName(err))
		default:
			s.printf("%s: %v%s: %s, withheld", c.label, c.verdict, how, scriptCodeName(api.FirstError(resp)))
		}
		s.decline(c, d)
	}})
}

func (s *script) respond(c *scriptCall, resp kmsg.Response, how string) {
	code := api.FirstError(resp)
	if code == kerr.UnknownMemberID.Code && how == "" {
		c.client.member, c.client.generation = "", -1
	}
	text := scriptCodeName(code)
	switch resp := resp.(type) {
	case *kmsg.JoinGroupResponse:
		if code == 0 {
			c.client.member, c.client.generation = resp.MemberID, resp.Generation
		}
	case *kmsg.OffsetFetchResponse:
		var offsets []group.Offset
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				o := group.Offset{Partition: group.Partition{Topic: t.Topic, Index: p.Partition}, Offset: p.Offset}
				if _, is := s.machine.PendingOffsets(s.now, scriptGroup)[o.Partition]; is && c.verdict == Serve {
					code = kerr.UnstableOffsetCommit.Code
				} else if o.Offset != none {
					offsets = append(offsets, o)
				}
			}
		}
		text = scriptCodeName(code)
		if code == 0 {
			text = "[" + showScriptOffsets(offsets) + "]"
		}
	}
	if !c.silent || code != 0 {
		s.printf("%s: %v%s: %s", c.label, c.verdict, how, text)
	}
}
