package coordinator

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// fakeUpstream is an upstream whose group coordinator follows the same rules as ours: Kafka's.
type fakeUpstream struct {
	mu    sync.Mutex
	state *group.State
	calls uint64
	done  map[uint64]kmsg.Response
	boots bool             // it has begun anew, and ZooKeeper's controller has not told it of topics yet
	empty bool             // it has no topic of offsets, and cannot make one
	down  bool             // nobody answers
	how   error            // the error given then; nil: errDown
	fail  map[string]int16 // requests by name that get an error for the whole group
	cut   int              // so many JoinGroups of g end with their connection
	rule  func(kmsg.Request) (code int16)
	slow  map[string]time.Duration // requests by name that take a while to arrive
	asked map[string]int           // requests, by name
	hung  func(kmsg.Request) bool
	tardy func(kmsg.Request) time.Duration // how long an answer is on its way
	hide  bool                             // topics that may not be described
	lost  string                           // requests that are executed, and whose answer is lost

	other   mirror.Occupants                 // what group g is, if it is no classic group
	replies func(kmsg.Request) (int16, bool) // its answers to questions for groups of other kinds; nil: it knows none
	pending map[int32]bool                   // partitions of orders in which group g has an offset that is in a transaction
	batch   int                              // bytes of metadata that one commit may have; 0: any
	txns    *transactions
	topics  group.Topics // that it has

	consumers bool              // it serves the consumer protocol
	configs   map[string]string // by resource and name; nil: it knows no configurations of groups
}

func newFakeUpstream() *fakeUpstream {
	state := group.NewState(group.DefaultConfig())
	state.SetCatalog(ordersCatalog{})
	state.Activate(time.Now(), 1)
	return &fakeUpstream{state: state, done: map[uint64]kmsg.Response{}, fail: map[string]int16{}, asked: map[string]int{}, txns: newTransactions(), topics: everyTopic{}}
}

var errDown = errors.New("connection refused")

// spoken are the versions that the upstream's client uses.
var spoken = map[string]int16{
	"JoinGroup": 7, "SyncGroup": 5, "Heartbeat": 4, "LeaveGroup": 4, "OffsetCommit": 8, "OffsetFetch": 7, "DescribeGroups": 5, "DeleteGroups": 2,
}

func (e *fakeUpstream) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	name := kmsg.NameForKey(req.Key())
	var slow time.Duration
	e.set(func() { slow = e.slow[name] })
	if slow > 0 && !pause(ctx, slow) {
		return nil, ctx.Err()
	}
	var hung func(kmsg.Request) bool
	var tardy func(kmsg.Request) time.Duration
	e.set(func() { hung, tardy = e.hung, e.tardy })
	if tardy != nil {
		defer func() { time.Sleep(tardy(req)) }()
	}
	if hung != nil && hung(req) {
		time.Sleep(8 * time.Second)
		return nil, errDown
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.asked[name]++
	for _, id := range api.GroupsOf(req) {
		e.asked[name+" "+id]++
	}
	if e.down {
		return nil, cmp.Or(e.how, errDown)
	}
	if told, err := e.txns.tell(req); told != nil || err != nil {
		return told, err
	}
	if described, err := e.describeOther(req); described != nil || err != nil {
		return described, err
	}
	if api.TraitsOf(req).Strategy == api.Config {
		return e.configure(req), nil
	}
	if meta, ok := req.(*kmsg.MetadataRequest); ok {
		resp := kmsg.NewPtrMetadataResponse()
		resp.Brokers = make([]kmsg.MetadataResponseBroker, 1)
		topic := kmsg.NewMetadataResponseTopic()
		topic.Topic = meta.Topics[0].Topic
		if e.empty || e.boots {
			topic.ErrorCode = kerr.UnknownTopicOrPartition.Code
		}
		resp.Topics = append(resp.Topics, topic)
		return resp, nil
	}
	if e.empty || e.boots {
		return nil, kerr.CoordinatorNotAvailable
	}
	req.SetVersion(spoken[name])
	if join, ok := req.(*kmsg.JoinGroupRequest); ok && join.Group == "g" && e.cut > 0 {
		e.cut--
		return nil, io.ErrUnexpectedEOF
	}
	if code := e.fail[name]; code != 0 {
		return api.ErrorResponse(req, code), nil
	}
	if c, ok := req.(*kmsg.OffsetCommitRequest); ok && e.batch > 0 {
		size := 0
		for _, t := range c.Topics {
			for _, p := range t.Partitions {
				size += len(*cmp.Or(p.Metadata, new(string)))
			}
		}
		if size > e.batch {
			return api.ErrorResponse(req, kerr.InvalidCommitOffsetSize.Code), nil
		}
	}
	if e.rule != nil && e.rule(req) != 0 {
		return api.ErrorResponse(req, e.rule(req)), nil
	}
	response, err := e.step(ctx, group.Input{Request: req, NewID: uuid.NewString()})
	if c, ok := req.(*kmsg.OffsetCommitRequest); ok && c.Group == "g" && err == nil { // a transaction does not undo later commits
		for _, t := range response.(*kmsg.OffsetCommitResponse).Topics {
			for _, p := range t.Partitions {
				if p.ErrorCode == 0 {
					delete(e.pending, p.Partition)
				}
			}
		}
	}
	if e.lost == name {
		return nil, errDown
	}
	return response, err
}

// withhold treats offsets in a transaction, and topics that may not be described, like Kafka.
func (e *fakeUpstream) withhold(req *kmsg.OffsetFetchRequest, f *kmsg.OffsetFetchResponse) {
	if e.hide {
		f.Topics = nil
	}
	for i := range f.Topics {
		for j := range f.Topics[i].Partitions {
			if p := &f.Topics[i].Partitions[j]; req.RequireStable && req.Group == "g" && e.pending[p.Partition] {
				p.Offset, p.ErrorCode = -1, kerr.UnstableOffsetCommit.Code
			}
		}
	}
}

// describeOther answers questions for groups of other kinds, and classic ones for a group that is of another kind.
func (e *fakeUpstream) describeOther(req kmsg.Request) (kmsg.Response, error) {
	as, id := mirror.NoGroup, ""
	switch r := req.(type) {
	case *kmsg.DescribeGroupsRequest:
		if e.other.Type == mirror.NoGroup || r.Groups[0] != "g" {
			return nil, nil
		}
		return &kmsg.DescribeGroupsResponse{Groups: []kmsg.DescribeGroupsResponseGroup{{Group: "g", State: "Dead"}}}, nil
	case *kmsg.ConsumerGroupDescribeRequest:
		if e.consumers {
			return nil, nil
		}
		as, id = mirror.ConsumerGroup, r.Groups[0]
	case *kmsg.ShareGroupDescribeRequest:
		as, id = mirror.ShareGroup, r.GroupIDs[0]
	case *kmsg.StreamsGroupDescribeRequest:
		as, id = mirror.StreamsGroup, r.Groups[0]
	default:
		return nil, nil
	}
	code := kerr.GroupIDNotFound.Code
	if e.replies != nil {
		if refused, ok := e.replies(req); ok {
			code = refused
		}
	} else if e.other.Type == mirror.NoGroup {
		return nil, kerr.UnsupportedVersion
	}
	var names []string
	if e.other.Type == as && id == "g" {
		code, names = 0, e.other.Members
	}
	switch as {
	case mirror.ConsumerGroup:
		g := kmsg.ConsumerGroupDescribeResponseGroup{Group: id, ErrorCode: code}
		for _, name := range names {
			g.Members = append(g.Members, kmsg.ConsumerGroupDescribeResponseGroupMember{ClientID: name})
		}
		return &kmsg.ConsumerGroupDescribeResponse{Groups: []kmsg.ConsumerGroupDescribeResponseGroup{g}}, nil
	case mirror.ShareGroup:
		return &kmsg.ShareGroupDescribeResponse{Groups: []kmsg.ShareGroupDescribeResponseGroup{{GroupID: id, ErrorCode: code}}}, nil
	default:
		return &kmsg.StreamsGroupDescribeResponse{Groups: []kmsg.StreamsGroupDescribeResponseGroup{{Group: id, ErrorCode: code}}}, nil
	}
}

// refuses makes requests for a group fail with an error if which is true for them.
func (e *fakeUpstream) refuses(id string, code int16, which func(kmsg.Request) bool) {
	e.set(func() {
		e.rule = func(req kmsg.Request) int16 {
			if slices.Contains(api.GroupsOf(req), id) && which(req) {
				return code
			}
			return 0
		}
	})
}

func isCommit(req kmsg.Request) bool { _, ok := req.(*kmsg.OffsetCommitRequest); return ok }
func isDelete(req kmsg.Request) bool { _, ok := req.(*kmsg.DeleteGroupsRequest); return ok }
func isFetch(req kmsg.Request) bool  { _, ok := req.(*kmsg.OffsetFetchRequest); return ok }

func (e *fakeUpstream) Forget(string) {}

// step executes the request and waits for its answer; the caller holds mu.
func (e *fakeUpstream) step(ctx context.Context, in group.Input) (kmsg.Response, error) {
	if txn, ok := in.Request.(*kmsg.TxnOffsetCommitRequest); ok {
		return e.commitInTransaction(ctx, txn)
	}
	if beat := e.beatOther(in.Request); beat != nil {
		return beat, nil
	}
	response, err := e.execute(ctx, in)
	switch r := response.(type) {
	case *kmsg.OffsetCommitResponse:
		if in.Request.(*kmsg.OffsetCommitRequest).Group == "g" {
			e.txns.wrote(r)
		}
	case *kmsg.OffsetFetchResponse:
		e.txns.show(in.Request.(*kmsg.OffsetFetchRequest), r)
		e.withhold(in.Request.(*kmsg.OffsetFetchRequest), r)
	}
	return response, err
}

// beatOther answers heartbeats of a share or streams group, which may replace an empty classic one, and refuses the classic
// requests to such a group.
func (e *fakeUpstream) beatOther(req kmsg.Request) kmsg.Response {
	as := mirror.NoGroup
	switch r := req.(type) {
	case *kmsg.ShareGroupHeartbeatRequest:
		as = mirror.ShareGroup
	case *kmsg.StreamsGroupHeartbeatRequest:
		as = mirror.StreamsGroup
	case *kmsg.DeleteGroupsRequest:
		if e.other.Type != mirror.NoGroup {
			e.other = mirror.Occupants{}
			return api.ErrorResponse(r, 0)
		}
		return nil
	default:
		return nil
	}
	if exists, _ := e.state.Exists("g"); e.other.Type != as && (e.other.Type != mirror.NoGroup || exists && as == mirror.ShareGroup || e.state.Members("g") > 0) {
		return api.ErrorResponse(req, kerr.GroupIDNotFound.Code)
	}
	e.other.Type = as
	return api.ErrorResponse(req, 0)
}

// commitInTransaction checks the member, if one is named, like for a heartbeat.
func (e *fakeUpstream) commitInTransaction(ctx context.Context, req *kmsg.TxnOffsetCommitRequest) (kmsg.Response, error) {
	if req.Generation >= 0 || req.MemberID != "" {
		beat := kmsg.NewPtrHeartbeatRequest()
		beat.Version, beat.Group, beat.MemberID, beat.Generation, beat.InstanceID = 3, req.Group, req.MemberID, req.Generation, req.InstanceID
		response, err := e.execute(ctx, group.Input{Request: beat})
		if err != nil {
			return nil, err
		}
		if code := response.(*kmsg.HeartbeatResponse).ErrorCode; code != 0 && code != kerr.RebalanceInProgress.Code {
			return api.ErrorResponse(req, code), nil
		}
	}
	return api.ErrorResponse(req, e.txns.commit(req)), nil
}

func (e *fakeUpstream) execute(ctx context.Context, in group.Input) (kmsg.Response, error) {
	for at := e.state.Deadline(); !at.IsZero() && !at.After(time.Now()); at = e.state.Deadline() {
		e.keep(e.state.Tick(time.Now()))
	}
	e.calls++
	call := e.calls
	in.Call, in.Topics = call, e.topics
	effects := e.state.Step(time.Now(), in)
	for {
		e.keep(effects)
		if response, ok := e.done[call]; ok {
			delete(e.done, call)
			return response, nil
		}
		e.mu.Unlock()
		time.Sleep(100 * time.Millisecond)
		e.mu.Lock()
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		effects = e.state.Tick(time.Now())
	}
}

func (e *fakeUpstream) keep(effects group.Effects) {
	for _, r := range effects.Replies {
		e.done[r.Call] = r.Response
	}
}

type everyTopic struct{}

func (everyTopic) Topic(string) ([16]byte, int32, bool) { return [16]byte{}, 9, true }
func (everyTopic) TopicName([16]byte) (string, bool)    { return "", false }
func (everyTopic) Fresh(string, time.Duration) bool     { return true }
func (e *fakeUpstream) set(f func())                    { e.mu.Lock(); defer e.mu.Unlock(); f() }

// times is the number of such requests.
func (e *fakeUpstream) times(name string) (n int) {
	e.set(func() { n = e.asked[name] })
	return n
}

func (e *fakeUpstream) mustAsk(t *testing.T, r kmsg.Request) kmsg.Response {
	t.Helper()
	response, err := e.Request(t.Context(), r)
	if err != nil {
		t.Fatal(err)
	}
	return response
}

// offset is group g's committed offset there for orders/0, -1 if there is none.
func (e *fakeUpstream) offset(t *testing.T) int64 {
	t.Helper()
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Group = "g"
	for _, topic := range e.mustAsk(t, req).(*kmsg.OffsetFetchResponse).Topics {
		for _, p := range topic.Partitions {
			if topic.Topic == "orders" && p.Partition == 0 {
				return p.Offset
			}
		}
	}
	return -1
}

// offsets gives all that a group has committed there.
func (e *fakeUpstream) offsets(ctx context.Context, id string) ([]group.ImportedOffset, error) {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Group = id
	response, err := e.Request(ctx, req)
	if err != nil {
		return nil, err
	}
	return mirror.OffsetsOf(response.(*kmsg.OffsetFetchResponse))
}

// members gives the instance ids, or else member ids, of group g's members there.
func (e *fakeUpstream) members(t *testing.T) string {
	t.Helper()
	req := kmsg.NewPtrDescribeGroupsRequest()
	req.Groups = []string{"g"}
	var names []string
	for _, m := range e.mustAsk(t, req).(*kmsg.DescribeGroupsResponse).Groups[0].Members {
		if m.InstanceID != nil {
			names = append(names, *m.InstanceID)
		} else {
			names = append(names, m.MemberID)
		}
	}
	return strings.Join(names, " ")
}

// joins makes a consumer that bypasses the sidecars join group g there.
func (e *fakeUpstream) joins(t *testing.T, memberID string) *kmsg.JoinGroupResponse {
	t.Helper()
	req := kmsg.NewPtrJoinGroupRequest()
	req.Group, req.ProtocolType, req.MemberID = "g", "consumer", memberID
	req.SessionTimeoutMillis, req.RebalanceTimeoutMillis = 10000, 10000
	req.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range"}}
	resp := e.mustAsk(t, req).(*kmsg.JoinGroupResponse)
	if resp.ErrorCode == kerr.MemberIDRequired.Code {
		return e.joins(t, resp.MemberID)
	}
	return resp
}

// mirrored is a coordinator, active in term 1, whose log works, with a mirror.
type mirrored struct {
	*Coordinator
	mirror *mirror.Mirror
	t      *testing.T
	log    *manualLog
	there  *fakeUpstream
	stop   context.CancelFunc // of the mirror
	ended  chan struct{}
	client byte
	until  time.Time // it may wait for the upstream at the end

	kafka      atomic.Pointer[string]
	superseded atomic.Bool // Superseded was called
	glimpsed   atomic.Bool // another sidecar is active, and ends once that was seen
	said       bytes.Buffer
}

func withMirror(t *testing.T, modes mirror.Modes, test func(w *mirrored)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		h := &manualLog{t: t, events: make(chan replicate.Event), entries: make(chan replicate.Entry)}
		config := Config{Group: group.DefaultConfig(), CommitTimeout: 5 * time.Second, ElectionTimeout: 500 * time.Millisecond, Catalog: ordersCatalog{}}
		config.Group.InitialRebalanceDelay = 0
		w := &mirrored{t: t, log: h, there: newFakeUpstream(), ended: make(chan struct{})}
		w.kafka.Store(kmsg.StringPtr("one"))
		c := New(config, h, &onlyOrders{}, slog.New(slog.NewTextHandler(&w.said, nil)), new(tracing.Metrics))
		w.Coordinator = c
		m := NewMirror(c, mirror.Config{Modes: modes, Every: 5 * time.Second, Cluster: "shop",
			ClusterID: func() string { return "0f5a3c1e-90a4-4e5b-8f53-1c7a1b2d3e4f" }, KafkaID: func() string { return *w.kafka.Load() }, Led: func() bool { return w.glimpsed.CompareAndSwap(true, false) }, Superseded: func() { w.superseded.Store(true) }, Until: func() time.Time { return w.until }}, w.there)
		w.mirror = m
		ctx, cancel := context.WithCancel(t.Context())
		mirroring, stop := context.WithCancel(ctx)
		w.stop = stop
		var all sync.WaitGroup
		all.Go(func() { _ = c.Run(ctx) })
		all.Go(func() { m.Run(mirroring); close(w.ended) })
		all.Go(func() {
			for {
				select {
				case e := <-h.entries:
					if h.fails.Load() {
						h.events <- replicate.Event{Kind: replicate.Failed, Term: e.Term, Sequence: e.Sequence, Err: errNotReplicated}
						continue
					}
					h.keep(e.Records)
					h.events <- replicate.Event{Kind: replicate.Applied, Term: e.Term, Sequence: e.Sequence, Records: e.Records, Stored: true}
				case <-ctx.Done():
					return
				}
			}
		})
		h.event(replicate.Event{Kind: replicate.Reset})
		h.event(replicate.Event{Kind: replicate.Active, Term: 1})
		test(w)
		w.stop()
		<-w.ended
		time.Sleep(config.CommitTimeout + time.Second) // open reads end with the requests that wait for them
		cancel()
		all.Wait()
	})
}

// restart ends the sidecar in order, and starts it again with its data.
func (w *mirrored) restart(between func()) {
	w.t.Helper()
	w.stop()
	<-w.ended
	term := w.Status().Term
	w.log.event(replicate.Event{Kind: replicate.Inactive, Term: term})
	between()
	ctx, stop := context.WithCancel(w.t.Context())
	ended := make(chan struct{})
	w.stop, w.ended = stop, ended
	go func() {
		w.mirror.Run(ctx)
		close(ended)
	}()
	w.log.event(replicate.Event{Kind: replicate.Active, Term: term + 1})
}

// ask sends a request over a connection of its own and waits for up to d.
func (w *mirrored) ask(req kmsg.Request, d time.Duration) string {
	w.t.Helper()
	w.client++
	a := newSession(w.Coordinator, w.client).submit(req)
	synctest.Wait()
	for end := time.Now().Add(d); a.String() == "parked" && time.Now().Before(end); synctest.Wait() {
		time.Sleep(10 * time.Millisecond)
	}
	return a.String()
}

func (w *mirrored) is(got, want string) {
	w.t.Helper()
	if got != want {
		w.t.Errorf("the answer is %q, want %q", got, want)
	}
}

func (w *mirrored) upstreamHas(want int64) {
	w.t.Helper()
	if got := w.there.offset(w.t); got != want {
		w.t.Errorf("the upstream has the offset %d, want %d", got, want)
	}
}

var always = mirror.Modes{Other: mirror.MirrorOffsets}

func TestGroupResumesFromUpstreamOffsets(t *testing.T) {
	for _, mode := range []mirror.Mode{mirror.MirrorOffsets, mirror.ImportOffsets, mirror.Off} {
		withMirror(t, mirror.Modes{Other: mode}, func(w *mirrored) {
			w.there.mustAsk(t, commit("orders", 7))
			want := "7"
			if mode == mirror.Off {
				want = "-1"
			}
			w.is(w.ask(fetch(), time.Second), want)
		})
	}
}

// A consumer that gets "no offset" begins anew, or skips records.
func TestFetchNeverReportsNoOffsetWhileUpstreamIsDown(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.there.mustAsk(t, commit("orders", 7))
		w.there.set(func() { w.there.down = true })
		w.is(w.ask(fetch(), 4*time.Second), "parked")
		w.is(w.ask(fetch(), 6*time.Second), "NOT_COORDINATOR")
		w.is(w.ask(commit("orders", 8), 6*time.Second), "COORDINATOR_NOT_AVAILABLE")
		w.there.set(func() { w.there.down = false })
		w.is(w.ask(fetch(), time.Second), "7")
		w.is(w.ask(commit("orders", 8), time.Second), "NONE")
		w.there.set(func() { w.there.down = true })
		w.is(w.ask(commit("orders", 9), time.Second), "NONE") // it is known here now
		w.is(w.ask(fetch(), time.Second), "9")
	})
}

func TestCommitRacingImportIsKept(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.there.mustAsk(t, commit("orders", 7))
		w.there.set(func() { w.there.down = true })
		committed, fetched := newSession(w.Coordinator, 100), newSession(w.Coordinator, 101)
		first := committed.submit(commit("orders", 9))
		second := fetched.submit(fetch())
		third := committed.submit(fetch()) // behind the commit, on its connection
		first.is(t, "parked")
		w.there.set(func() { w.there.down = false })
		time.Sleep(time.Second)
		first.is(t, "NONE")
		third.is(t, "9")
		if got := second.String(); got != "7" && got != "9" {
			t.Errorf("the other client is told %s", got)
		}
		w.is(w.ask(fetch(), time.Second), "9")
	})
}

func TestLocalDeletionIsNotReimported(t *testing.T) {
	withMirror(t, mirror.Modes{Other: mirror.ImportOffsets}, func(w *mirrored) {
		w.there.mustAsk(t, commit("orders", 7))
		remove := kmsg.NewPtrDeleteGroupsRequest()
		remove.Groups = []string{"g"}
		w.ask(remove, time.Second)
		w.is(w.ask(fetch(), time.Second), "-1")
		w.upstreamHas(7)
	})
}

func TestCommitsAreMirroredUpstream(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		for _, offset := range []int64{5, 9, 3} { // seeks back, too
			w.is(w.ask(commit("orders", offset), time.Second), "NONE")
			time.Sleep(10 * time.Second)
			w.upstreamHas(offset)
		}
		asked := w.there.times("OffsetCommit")
		for i := range 100 {
			w.is(w.ask(commit("orders", int64(i)), time.Second), "NONE")
		}
		time.Sleep(10 * time.Second)
		w.upstreamHas(99)
		if n := w.there.times("OffsetCommit") - asked; n > 3 {
			t.Errorf("100 commits within a moment became %d upstream", n)
		}
		remove := kmsg.NewPtrDeleteGroupsRequest()
		remove.Groups = []string{"g"}
		w.ask(remove, time.Second)
		time.Sleep(10 * time.Second)
		w.upstreamHas(-1)
		w.is(w.there.members(t), "")
	})
}

func TestUpstreamRejectsDirectConsumerOfClaimedGroup(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.is(w.ask(commit("orders", 5), time.Second), "NONE")
		time.Sleep(time.Minute)
		w.is(w.there.members(t), "offset-sidecar.shop")
		w.is(errorName(w.there.joins(t, "").ErrorCode), "INCONSISTENT_GROUP_PROTOCOL")
		w.is(w.ask(commit("orders", 6), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		w.upstreamHas(6) // written by the placeholder
		w.stop()
		<-w.ended
		w.is(w.there.members(t), "")
		w.is(errorName(w.there.joins(t, "").ErrorCode), "NONE")
	})
}

// Else every mistyped name would be a group there.
func TestFetchAloneDoesNotClaimGroup(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.is(w.ask(fetch(), time.Second), "-1")
		time.Sleep(5 * time.Minute)
		w.is(w.there.members(t), "")
		if n := w.there.times("JoinGroup"); n != 1 { // the marker's
			t.Errorf("%d claims were made", n)
		}
		w.is(w.ask(commit("orders", 5), time.Second), "NONE")
		time.Sleep(mirror.ClaimAgain + 10*time.Second)
		w.is(w.there.members(t), "offset-sidecar.shop")
	})
}

func TestGroupWithUpstreamMembersIsNotServed(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		member := w.there.joins(t, "").MemberID
		w.is(w.ask(fetch(), 6*time.Second), "NOT_COORDINATOR")
		w.is(w.ask(fetch(), time.Second), "parked")
		for active, want := range []int64{1, 0} { // where another sidecar is active, that one shows it
			if n := w.metrics.Value(tracing.GroupsRefused); n != want {
				t.Errorf("%d groups are shown as refused, want %d", n, want)
			}
			w.log.event(replicate.Event{Kind: []replicate.EventKind{replicate.Inactive, replicate.Active}[active], Term: uint64(active + 1)})
			time.Sleep(time.Second)
		}
		leave := kmsg.NewPtrLeaveGroupRequest()
		leave.Group, leave.Members = "g", []kmsg.LeaveGroupRequestMember{{MemberID: member}}
		w.there.mustAsk(t, leave)
		w.is(w.ask(fetch(), time.Second), "-1")
	})
}

func TestLastSidecarMirrorsLastCommitBeforeExit(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.is(w.ask(commit("orders", 5), time.Second), "NONE")
		time.Sleep(3500 * time.Millisecond) // the claim is being made
		w.is(w.ask(commit("orders", 6), time.Second), "NONE")
		w.stop()
		<-w.ended
		w.upstreamHas(6)
		w.is(w.there.members(t), "")
	})
}

func TestNewActivationMirrorsRemainingOffsets(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.is(w.ask(commit("orders", 5), time.Second), "NONE")
		time.Sleep(20 * time.Second)
		w.there.set(func() { w.there.down = true })
		w.is(w.ask(commit("orders", 6), time.Second), "NONE")
		w.log.event(replicate.Event{Kind: replicate.Inactive, Term: 1})
		w.there.set(func() { w.there.down = false })
		w.upstreamHas(5)
		w.log.event(replicate.Event{Kind: replicate.Active, Term: 2})
		time.Sleep(5 * time.Second)
		w.upstreamHas(6)
		w.is(w.there.members(t), "offset-sidecar.shop")
	})
}

func TestGroupWithoutUpstreamACLsIsPrivate(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.there.set(func() { w.there.fail["DescribeGroups"] = kerr.GroupAuthorizationFailed.Code })
		w.is(w.ask(fetch(), time.Second), "-1")
		w.is(w.ask(commit("orders", 5), time.Second), "NONE")
		time.Sleep(time.Minute)
		if n := w.there.times("OffsetCommit"); n > 1 { // the marker's
			t.Errorf("%d commits upstream", n)
		}
	})
}

// The log reports each change, and when the right is back the upstream gets the missing offsets.
func TestACLIsRevokedAndRestored(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		denied := func(groups int64, times int) {
			t.Helper()
			synctest.Wait()
			if n := w.metrics.Value(tracing.GroupsDenied); n != groups {
				t.Errorf("%d groups are shown as denied, want %d", n, groups)
			}
			if n := strings.Count(w.said.String(), "no right to the group"); n != times {
				t.Errorf("the log tells of it %d times, want %d:\n%s", n, times, &w.said)
			}
		}
		lose := func() {
			w.there.set(func() {
				w.there.rule = func(req kmsg.Request) int16 {
					if slices.Contains(api.GroupsOf(req), "g") {
						return kerr.GroupAuthorizationFailed.Code
					}
					return 0
				}
			})
		}
		elsewhere := commit("orders", 1).(*kmsg.OffsetCommitRequest)
		elsewhere.Topics[0].Partitions[0].Partition = 1
		for times := range 2 {
			w.is(w.ask(commit("orders", int64(times)), time.Second), "NONE")
			time.Sleep(20 * time.Second)
			w.upstreamHas(int64(times))
			denied(0, times)
			lose()
			w.is(w.ask(commit("orders", 9), time.Second), "NONE")
			time.Sleep(20 * time.Second)
			denied(1, times+1)
			w.there.set(func() { w.there.rule = nil })
			time.Sleep(mirror.PrivateFor)
			w.is(w.ask(elsewhere, time.Second), "NONE")
			time.Sleep(20 * time.Second)
			w.upstreamHas(9)
		}
		denied(0, 2)
		lose()
		w.is(w.ask(commit("orders", 10), time.Second), "NONE")
		time.Sleep(20 * time.Second)
		denied(1, 3)
		w.log.event(replicate.Event{Kind: replicate.Inactive, Term: 1})
		denied(0, 3) // the new active sidecar finds out for itself
	})
}

// There are rights to the application's groups alone, or none to the topic in which the sidecars' own group has an offset.
func TestGroupsAreMirroredWithoutMarkerACL(t *testing.T) {
	for _, code := range []int16{kerr.GroupAuthorizationFailed.Code, kerr.TopicAuthorizationFailed.Code} {
		for _, life := range []time.Duration{0, 20 * time.Second} {
			withMirror(t, always, func(w *mirrored) {
				w.there.set(func() {
					w.there.rule = func(req kmsg.Request) int16 {
						_, commits := req.(*kmsg.OffsetCommitRequest)
						if slices.Contains(api.GroupsOf(req), w.mirror.OwnGroup()) && (commits || code == kerr.GroupAuthorizationFailed.Code) {
							return code
						}
						return 0
					}
				})
				w.is(w.ask(commit("orders", 5), time.Second), "NONE")
				if time.Sleep(life); life > 0 {
					w.upstreamHas(5)
					w.is(w.there.members(t), "offset-sidecar.shop")
					if own := w.mirror.Standing(w.mirror.OwnGroup()); !own.Denied && own.Trouble == "" {
						t.Error("nobody was told")
					}
				}
				w.is(w.ask(commit("orders", 6), time.Second), "NONE")
				w.stop()
				<-w.ended
				w.upstreamHas(6)
				w.is(w.there.members(t), "")
			})
		}
	}
}

// A broker may end while the placeholder's first join waits there: until the next one others could join.
func TestClaimIsRenewedSoonAfterDisconnect(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.there.set(func() { w.there.cut = 1 })
		w.is(w.ask(commit("orders", 5), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		w.is(w.there.members(t), "offset-sidecar.shop")
	})
}

// Whatever the upstream answers, clients do not notice, and it gets the newest offsets once it accepts them.
func TestNoUpstreamErrorHarmsGroup(t *testing.T) {
	for _, request := range []string{"OffsetCommit", "JoinGroup", "SyncGroup", "Heartbeat"} {
		for code := int16(-1); code < 140; code++ {
			if kerr.TypedErrorForCode(code) == nil || request != "OffsetCommit" && code > kerr.RebalanceInProgress.Code+5 {
				continue // all of them once
			}
			withMirror(t, always, func(w *mirrored) {
				w.there.set(func() { w.there.fail[request] = code })
				w.is(w.ask(commit("orders", 5), time.Second), "NONE")
				time.Sleep(40 * time.Second)
				w.is(w.ask(commit("orders", 6), time.Second), "NONE")
				w.there.set(func() { clear(w.there.fail) })
				time.Sleep(mirror.PrivateFor + 2*time.Minute)
				w.is(w.ask(commit("orders", 7), time.Second), "NONE")
				time.Sleep(2 * time.Minute)
				if got := w.there.offset(t); got != 7 {
					t.Errorf("after %s was answered %s the upstream has the offset %d, want 7", request, errorName(code), got)
				}
			})
		}
	}
}

func TestUpstreamShowsWhetherAnySidecarIsActive(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		alone := func(want string) {
			t.Helper()
			alone, err := w.mirror.Alone(w.t.Context())
			if got := strings.TrimSpace(strings.Join([]string{map[bool]string{true: "alone"}[alone], map[bool]string{true: "unknown"}[err != nil]}, " ")); got != want {
				t.Errorf("the upstream says %q (%v), want %q", got, err, want)
			}
		}
		alone("unknown") // nobody has ever said so
		w.is(w.ask(commit("orders", 5), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		alone("")
		w.log.event(replicate.Event{Kind: replicate.Inactive, Term: 1})
		alone("")
		time.Sleep(mirror.LeaseSession)
		alone("alone")
		w.there.set(func() { w.there.down = true })
		alone("unknown")
	})
}

// An activation of a cluster that has continued elsewhere leaves the sidecars' own group as it is; not so after a cluster
// of another origin.
func TestDeposedSidecarLeavesMarker(t *testing.T) {
	for there, given := range map[string]bool{
		"0f5a3c1e-90a4-8001-8f53-1c7a1b2d3e4f": true,
		"6a1f2c3d-90a4-8001-8f53-1c7a1b2d3e4f": false,
	} {
		withMirror(t, always, func(w *mirrored) {
			commit := kmsg.NewPtrOffsetCommitRequest()
			commit.Group, commit.Generation = w.mirror.OwnGroup(), -1
			commit.Topics = []kmsg.OffsetCommitRequestTopic{{Topic: group.OffsetsTopic, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 1, LeaderEpoch: -1, Metadata: &there}}}}
			w.there.mustAsk(t, commit)
			time.Sleep(time.Minute)
			last, err := w.mirror.Marker(t.Context())
			if w.superseded.Load() != given || (last.ClusterID == there) != given || last.Active == given || err != nil {
				t.Errorf("after %s: told %v, %+v, %v", there, w.superseded.Load(), last, err)
			}
		})
	}
}

// Two fleets of one name share a group: the last to come holds it, and they do not take turns. Once it has gone the other
// continues: after a while, or when it ends.
func TestGroupClaimedByAnotherSidecarIsLeftAlone(t *testing.T) {
	for _, soon := range []bool{false, true} {
		withMirror(t, always, func(w *mirrored) { takenOver(t, w, soon) })
	}
}

func takenOver(t *testing.T, w *mirrored, soon bool) {
	w.is(w.ask(commit("orders", 5), time.Second), "NONE")
	time.Sleep(10 * time.Second)
	leave := kmsg.NewPtrLeaveGroupRequest()
	instance := "offset-sidecar.shop"
	leave.Group, leave.Members = "g", []kmsg.LeaveGroupRequestMember{{InstanceID: &instance}}
	w.there.mustAsk(t, leave)
	join := kmsg.NewPtrJoinGroupRequest()
	join.Group, join.ProtocolType, join.InstanceID = "g", "consumer", &instance
	join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = 1800000, 10000
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: instance}}
	joined := w.there.mustAsk(t, join).(*kmsg.JoinGroupResponse)
	w.is(errorName(joined.ErrorCode), "NONE")
	sync := kmsg.NewPtrSyncGroupRequest()
	sync.Group, sync.MemberID, sync.Generation, sync.InstanceID = "g", joined.MemberID, joined.Generation, &instance
	sync.ProtocolType, sync.Protocol = &join.ProtocolType, &instance
	w.is(errorName(w.there.mustAsk(t, sync).(*kmsg.SyncGroupResponse).ErrorCode), "NONE")
	for range 5 {
		w.is(w.ask(commit("orders", 6), time.Second), "NONE")
		time.Sleep(time.Minute)
	}
	w.upstreamHas(5)
	troubled := func() (is bool) {
		w.readState(func(*group.State) { is = w.newReport("g").Trouble != "" })
		return is
	}
	w.is(fmt.Sprint(troubled()), "true")
	beat := kmsg.NewPtrHeartbeatRequest()
	beat.Group, beat.MemberID, beat.Generation, beat.InstanceID = "g", joined.MemberID, joined.Generation, &instance
	w.is(errorName(w.there.mustAsk(t, beat).(*kmsg.HeartbeatResponse).ErrorCode), "NONE")
	w.there.mustAsk(t, leave)
	if !soon {
		time.Sleep(mirror.ClaimAgain + 6*time.Second)
		w.upstreamHas(6)
		w.is(w.there.members(t), instance)
		w.is(fmt.Sprint(troubled()), "false")
	}
	w.stop()
	<-w.ended
	w.upstreamHas(6)
	w.is(w.there.members(t), "")
}

// Its disk may be lost with it.
func TestLastSidecarWaitsForUnresponsiveUpstream(t *testing.T) {
	for i, waits := range []time.Duration{0, 20 * time.Second, 20 * time.Second} {
		withMirror(t, always, func(w *mirrored) {
			w.is(w.ask(commit("orders", 5), time.Second), "NONE")
			time.Sleep(20 * time.Second)
			w.there.set(func() { w.there.down, w.there.how = true, []error{nil, nil, kerr.CoordinatorNotAvailable}[i] })
			w.is(w.ask(commit("orders", 6), time.Second), "NONE")
			w.log.event(replicate.Event{Kind: replicate.Inactive, Term: 1}) // the last one to end has only just taken over
			w.log.event(replicate.Event{Kind: replicate.Active, Term: 2})
			w.until = time.Now().Add(waits)
			began := time.Now()
			w.stop()
			if waits > 0 {
				time.Sleep(10 * time.Second)
				w.there.set(func() { w.there.down = false })
			}
			<-w.ended
			took := time.Since(began)
			w.there.set(func() { w.there.down = false })
			if lost := strings.Contains(w.said.String(), "last offsets could not be written to the upstream"); lost != (waits == 0) || took > 11*time.Second {
				t.Errorf("after %v, with %v to wait: lost is %v", took, waits, lost)
			}
			w.upstreamHas(map[bool]int64{true: 5, false: 6}[waits == 0])
		})
	}
}

func TestMissedUpstreamDeletionIsRetried(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.is(w.ask(commit("orders", 5), time.Second), "NONE")
		time.Sleep(20 * time.Second)
		w.there.set(func() { w.there.down = true })
		remove := kmsg.NewPtrDeleteGroupsRequest()
		remove.Groups = []string{"g"}
		w.ask(remove, time.Second)
		w.log.event(replicate.Event{Kind: replicate.Inactive, Term: 1})
		w.there.set(func() { w.there.down = false })
		w.upstreamHas(5)
		w.log.event(replicate.Event{Kind: replicate.Active, Term: 2})
		time.Sleep(10 * time.Second)
		w.upstreamHas(-1)
		w.is(w.there.members(t), "")
		w.there.mustAsk(t, commit("orders", 9)) // another group of that name, and nothing is left here of the old one
		w.is(w.ask(fetch(), time.Second), "9")
	})
}

// A user who stops the sidecars may continue without them, and come back.
func TestCommitsMadeWhileNoSidecarRanAreImported(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.is(w.ask(commit("orders", 5), time.Second), "NONE")
		time.Sleep(20 * time.Second)
		w.restart(func() { w.there.mustAsk(t, commit("orders", 900)) })
		w.is(w.ask(fetch(), time.Second), "900")
		time.Sleep(20 * time.Second)
		w.upstreamHas(900)
		w.restart(func() { w.there.set(func() { w.there.down = true }) })
		w.is(w.ask(fetch(), 6*time.Second), "NOT_COORDINATOR") // somebody may have gone on there, and then 900 is old
		w.there.set(func() { w.there.down = false })
		w.is(w.ask(fetch(), time.Second), "900")
	})
}

func TestFormerlyPrivateGroupLeavesUpstreamUnchanged(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.there.mustAsk(t, commit("orders", 900))
		w.there.set(func() { w.there.fail["DescribeGroups"] = kerr.GroupAuthorizationFailed.Code })
		w.is(w.ask(commit("orders", 5), time.Second), "NONE")
		w.there.set(func() { clear(w.there.fail) })
		remove := kmsg.NewPtrDeleteGroupsRequest()
		remove.Groups = []string{"g"}
		w.ask(remove, time.Second)
		time.Sleep(mirror.PrivateFor + time.Minute)
		w.upstreamHas(900)
	})
}

func TestLeaseDoesNotWaitForOtherClaims(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		s := newSession(w.Coordinator, 200)
		for i := range 500 {
			req := commit("orders", 5).(*kmsg.OffsetCommitRequest)
			req.Group = fmt.Sprint("group-", i)
			s.submit(req)
		}
		time.Sleep(6 * time.Second)
		if alone, err := w.mirror.Alone(w.t.Context()); alone || err != nil {
			t.Errorf("alone: %v %v", alone, err)
		}
	})
}

// Commits from a group's private time are newer than the upstream's offsets, also where no more follow.
func TestFormerlyPrivateGroupIsMirroredInFull(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.there.mustAsk(t, commit("orders", 900))
		w.there.set(func() { w.there.fail["DescribeGroups"] = kerr.GroupAuthorizationFailed.Code })
		w.is(w.ask(commit("orders", 5), time.Second), "NONE")
		w.there.set(func() { clear(w.there.fail) })
		time.Sleep(mirror.PrivateFor + time.Minute)
		w.is(w.ask(fetch(), time.Second), "5")
		time.Sleep(20 * time.Second)
		w.upstreamHas(5)
		w.restart(func() {})
		w.is(w.ask(fetch(), time.Second), "5")
	})
}

// A sidecar that is cut off from the others continues alone when the upstream knows of nobody else: that must not
// happen because the upstream itself was away.
func TestLeaseIsRestoredWhenUpstreamReturns(t *testing.T) {
	for _, outage := range []time.Duration{6 * time.Second, time.Minute, 10 * time.Minute} {
		withMirror(t, always, func(w *mirrored) {
			w.is(w.ask(commit("orders", 5), time.Second), "NONE")
			time.Sleep(20 * time.Second)
			w.there.set(func() { w.there.down = true })
			time.Sleep(outage)
			w.there.set(func() { w.there.down = false })
			began := time.Now()
			var last time.Duration // when it was not there
			for time.Since(began) < 10*time.Minute {
				if trace, err := w.mirror.Marker(t.Context()); !trace.Active || err != nil {
					last = time.Since(began)
				}
				time.Sleep(100 * time.Millisecond)
			}
			if last > 2*time.Second {
				t.Errorf("after an outage of %v nobody was active %v later", outage, last)
			}
		})
	}
}

func TestLeaseTransferDoesNotImplyNoActiveSidecar(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.there.set(func() { w.there.slow = map[string]time.Duration{"JoinGroup": 300 * time.Millisecond} })
		w.is(w.ask(commit("orders", 5), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		w.log.event(replicate.Event{Kind: replicate.Inactive, Term: 1})
		w.log.event(replicate.Event{Kind: replicate.Active, Term: 2})
		var vacant atomic.Bool
		var looking sync.WaitGroup
		looking.Go(func() {
			for range 100 {
				if trace, err := w.mirror.Marker(w.t.Context()); err == nil && !trace.Active {
					vacant.Store(true)
				}
				time.Sleep(100 * time.Millisecond)
			}
		})
		for range 100 {
			if alone, err := w.mirror.Alone(w.t.Context()); alone || err != nil {
				t.Error("taken for gone", err)
			}
			time.Sleep(100 * time.Millisecond)
		}
		if looking.Wait(); !vacant.Load() {
			t.Error("it has not changed hands")
		}
	})
}

// When everything is started at once some may begin at the upstream while others do so here.
func TestGroupIsClaimedImmediately(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.there.mustAsk(t, commit("orders", 5))
		time.Sleep(time.Minute + 300*time.Millisecond)
		c := &rider{fleet: &fleet{mirrored: w, kind: kinds[0]}, name: "a", session: newSession(w.Coordinator, 100), owned: map[int32]int64{}}
		for _, ok := c.join(); !ok; _, ok = c.join() {
		}
		time.Sleep(100 * time.Millisecond)
		w.is(errorName(w.there.joins(t, "").ErrorCode), "INCONSISTENT_GROUP_PROTOCOL")
	})
}

func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}
