package coordinatortest

import (
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
	"uuid"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/internal/listoffsets"
	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Upstream is a fake upstream cluster whose group coordinator is a [group.State]. Access its fields within WithLock.
type Upstream struct {
	mu        sync.Mutex
	calls     uint64
	responses map[uint64]kmsg.Response

	State        *group.State
	Topics       group.Topics
	Txns         *Transactions
	Requests     map[string]int          // counts by "Name" and "Name group"; "relayed" counts all relayed requests
	LogStart     int64                   // of every partition
	LogEnd       int64                   // of every partition
	KIP848       bool                    // supports the consumer protocol
	GroupConfigs map[string]string       // by "resource name"; nil if group configs are not supported
	OtherType    ownership.UpstreamGroup // the type and members of group g, unless it is a classic group
	Pending      map[int32]bool          // partitions of orders whose offset is part of an open transaction

	ListsMembersToLeader bool // like Redpanda, also when a static leader is replaced without a rebalance

	// Faults. Requests are identified by name, such as "JoinGroup".
	Down              bool                     // every request fails
	DownError         error                    // returned while Down; the default is ErrDown
	Starting          bool                     // restarted, and has no topic metadata from the ZooKeeper controller yet
	NoOffsetsTopic    bool                     // __consumer_offsets does not exist and cannot be created
	HidesOffsetsTopic bool                     // it exists, but not in Metadata responses
	LacksRead         bool                     // describe responses do not list Read among the authorized operations
	HideTopics        bool                     // the client may not describe any topic
	Leaderless        map[int32]bool           // partitions, of any topic, whose log offsets cannot be listed
	DropJoins         int                      // this many JoinGroup requests for g lose their connection
	LoseResponse      string                   // requests that are executed, but whose response is lost
	MaxMetadata       int                      // limit on the metadata bytes in one commit; 0 for none
	ErrorCodes        map[string]int16         // group-level error codes
	RequestDelay      map[string]time.Duration // time before a request arrives

	ErrorFor      func(kmsg.Request) (code int16)  // returns a group-level error code, or 0
	Hangs         func(kmsg.Request) bool          // selects requests that time out
	ResponseDelay func(kmsg.Request) time.Duration // time before the response arrives
	// DescribeError may override the error code for describing a consumer, share or streams group. If it is nil and g
	// is a classic group, those requests are unsupported.
	DescribeError func(kmsg.Request) (int16, bool)
}

func newUpstream() *Upstream {
	config := group.DefaultConfig()
	config.Catalog = Catalog{}
	state := group.NewState(config)
	state.Activate(time.Now(), 1)
	return &Upstream{
		State:      state,
		responses:  map[uint64]kmsg.Response{},
		ErrorCodes: map[string]int16{},
		Requests:   map[string]int{},
		Txns:       newTransactions(),
		Topics:     anyTopic{},
	}
}

// hangTime is how long a request that Hangs selects takes to fail.
const hangTime = 8 * time.Second

// ErrDown is the error for an unreachable upstream.
var ErrDown = errors.New("connection refused")

// clientVersions are the versions that the upstream's client uses.
var clientVersions = map[string]int16{
	"JoinGroup":      7,
	"SyncGroup":      5,
	"Heartbeat":      4,
	"LeaveGroup":     4,
	"OffsetCommit":   8,
	"OffsetFetch":    7,
	"DescribeGroups": 5,
	"DeleteGroups":   2,
	"OffsetDelete":   0,
}

// Request executes one of the sidecar's own requests.
func (u *Upstream) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	name := kmsg.NameForKey(req.Key())
	var slow time.Duration
	u.WithLock(func() { slow = u.RequestDelay[name] })
	if slow > 0 && !sleep.For(ctx, slow) {
		return nil, ctx.Err()
	}
	var hangs func(kmsg.Request) bool
	var delay func(kmsg.Request) time.Duration
	u.WithLock(func() { hangs, delay = u.Hangs, u.ResponseDelay })
	if delay != nil {
		defer func() { time.Sleep(delay(req)) }()
	}
	if hangs != nil && hangs(req) {
		sleep.For(ctx, hangTime)
		return nil, cmp.Or(ctx.Err(), ErrDown)
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.Requests[name]++
	for _, id := range api.GroupsOf(req) {
		u.Requests[name+" "+id]++
	}
	if u.Down {
		return nil, cmp.Or(u.DownError, ErrDown)
	}
	if response, err := u.Txns.describe(req); response != nil || err != nil {
		return response, err
	}
	if described, err := u.describeOtherType(req); described != nil || err != nil {
		return described, err
	}
	if q, ok := req.(*kmsg.DescribeConfigsRequest); ok && q.Resources[0].ResourceType == kmsg.ConfigResourceTypeBroker {
		return u.describeBroker(), nil
	}
	if api.TraitsOf(req).Strategy == api.Config {
		return u.configure(req), nil
	}
	if list, ok := req.(*kmsg.ListOffsetsRequest); ok {
		return u.listOffsets(list), nil
	}
	if meta, ok := req.(*kmsg.MetadataRequest); ok {
		resp := kmsg.NewPtrMetadataResponse()
		resp.Brokers = make([]kmsg.MetadataResponseBroker, 1)
		topic := kmsg.NewMetadataResponseTopic()
		topic.Topic = meta.Topics[0].Topic
		if u.NoOffsetsTopic || u.HidesOffsetsTopic || u.Starting {
			topic.ErrorCode = kerr.UnknownTopicOrPartition.Code
		}
		resp.Topics = append(resp.Topics, topic)
		return resp, nil
	}
	if u.NoOffsetsTopic || u.Starting {
		return nil, kerr.CoordinatorNotAvailable
	}
	req.SetVersion(clientVersions[name])
	if join, ok := req.(*kmsg.JoinGroupRequest); ok && join.Group == "g" && u.DropJoins > 0 {
		u.DropJoins--
		return nil, io.ErrUnexpectedEOF
	}
	if code := u.ErrorCodes[name]; code != 0 {
		return api.ErrorResponse(req, code), nil
	}
	if c, ok := req.(*kmsg.OffsetCommitRequest); ok && u.MaxMetadata > 0 {
		size := 0
		for _, t := range c.Topics {
			for _, p := range t.Partitions {
				size += len(*cmp.Or(p.Metadata, new(string)))
			}
		}
		if size > u.MaxMetadata {
			return api.ErrorResponse(req, kerr.InvalidCommitOffsetSize.Code), nil
		}
	}
	if u.ErrorFor != nil && u.ErrorFor(req) != 0 {
		return api.ErrorResponse(req, u.ErrorFor(req)), nil
	}
	response, err := u.step(ctx, group.Input{
		Request: req, NewID: uuid.NewV4().String(), Client: group.Client{ID: api.ClientIDOf(ctx)},
	})
	if j, ok := response.(*kmsg.JoinGroupResponse); ok && u.ListsMembersToLeader && len(j.Members) == 0 {
		j.LeaderID = j.MemberID
		j.Members = []kmsg.JoinGroupResponseMember{{MemberID: j.MemberID}}
	}
	if u.LacksRead {
		omitRead(response)
	}
	// A transaction does not undo later commits.
	if c, ok := req.(*kmsg.OffsetCommitRequest); ok && c.Group == "g" && err == nil {
		for _, t := range response.(*kmsg.OffsetCommitResponse).Topics {
			for _, p := range t.Partitions {
				if p.ErrorCode == 0 {
					delete(u.Pending, p.Partition)
				}
			}
		}
	}
	if u.LoseResponse == name {
		return nil, ErrDown
	}
	return response, err
}

func (u *Upstream) listOffsets(req *kmsg.ListOffsetsRequest) kmsg.Response {
	resp := kmsg.NewPtrListOffsetsResponse()
	for _, t := range req.Topics {
		topic := kmsg.ListOffsetsResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			listed := kmsg.ListOffsetsResponseTopicPartition{
				Partition: p.Partition, Offset: u.LogEnd, ErrorCode: u.ErrorCodes["ListOffsets"],
			}
			if p.Timestamp == listoffsets.Earliest {
				listed.Offset = u.LogStart
			}
			if u.Leaderless[p.Partition] {
				listed.ErrorCode = kerr.LeaderNotAvailable.Code
			}
			topic.Partitions = append(topic.Partitions, listed)
		}
		resp.Topics = append(resp.Topics, topic)
	}
	return resp
}

func omitRead(response kmsg.Response) {
	switch r := response.(type) {
	case *kmsg.DescribeGroupsResponse:
		r.Groups[0].AuthorizedOperations &^= 1 << kmsg.ACLOperationRead
	case *kmsg.ConsumerGroupDescribeResponse:
		r.Groups[0].AuthorizedOperations &^= 1 << kmsg.ACLOperationRead
	}
}

// withhold hides unstable offsets and topics that may not be described, as Kafka does.
func (u *Upstream) withhold(req *kmsg.OffsetFetchRequest, f *kmsg.OffsetFetchResponse) {
	if u.HideTopics && req.Topics == nil {
		f.Topics = nil
	}
	for i := range f.Topics {
		for j := range f.Topics[i].Partitions {
			if p := &f.Topics[i].Partitions[j]; u.HideTopics && f.Topics[i].Topic == "orders" {
				p.Offset = -1
				p.ErrorCode = kerr.TopicAuthorizationFailed.Code
			} else if req.RequireStable && req.Group == "g" && u.Pending[p.Partition] {
				p.Offset = -1
				p.ErrorCode = kerr.UnstableOffsetCommit.Code
			}
		}
	}
}

// describeOtherType handles describe requests that involve a non-classic group. It returns nil for all others.
func (u *Upstream) describeOtherType(req kmsg.Request) (kmsg.Response, error) {
	as := api.NoGroup
	id := ""
	switch r := req.(type) {
	case *kmsg.DescribeGroupsRequest:
		if u.OtherType.Type == api.NoGroup || r.Groups[0] != "g" {
			return nil, nil
		}
		return &kmsg.DescribeGroupsResponse{
			Groups: []kmsg.DescribeGroupsResponseGroup{{Group: "g", State: "Dead"}},
		}, nil
	case *kmsg.ConsumerGroupDescribeRequest:
		if u.KIP848 {
			return nil, nil
		}
		as = api.ConsumerGroup
		id = r.Groups[0]
	case *kmsg.ShareGroupDescribeRequest:
		as = api.ShareGroup
		id = r.GroupIDs[0]
	case *kmsg.StreamsGroupDescribeRequest:
		as = api.StreamsGroup
		id = r.Groups[0]
	default:
		return nil, nil
	}
	code := kerr.GroupIDNotFound.Code
	if u.DescribeError != nil {
		if refused, ok := u.DescribeError(req); ok {
			code = refused
		}
	} else if u.OtherType.Type == api.NoGroup {
		return nil, kerr.UnsupportedVersion
	}
	var names []string
	if u.OtherType.Type == as && id == "g" {
		code = 0
		names = u.OtherType.Members
	}
	switch as {
	case api.ConsumerGroup:
		g := kmsg.ConsumerGroupDescribeResponseGroup{Group: id, ErrorCode: code}
		for _, name := range names {
			g.Members = append(g.Members, kmsg.ConsumerGroupDescribeResponseGroupMember{ClientID: name})
		}
		return &kmsg.ConsumerGroupDescribeResponse{Groups: []kmsg.ConsumerGroupDescribeResponseGroup{g}}, nil
	case api.ShareGroup:
		return &kmsg.ShareGroupDescribeResponse{
			Groups: []kmsg.ShareGroupDescribeResponseGroup{{GroupID: id, ErrorCode: code}},
		}, nil
	default:
		g := kmsg.StreamsGroupDescribeResponseGroup{Group: id, ErrorCode: code}
		for _, name := range names {
			g.Members = append(g.Members, kmsg.StreamsGroupDescribeResponseGroupMember{ClientID: name})
		}
		return &kmsg.StreamsGroupDescribeResponse{Groups: []kmsg.StreamsGroupDescribeResponseGroup{g}}, nil
	}
}

// Reject makes the group's requests that match which fail with code.
func (u *Upstream) Reject(id string, code int16, which func(kmsg.Request) bool) {
	u.WithLock(func() {
		u.ErrorFor = func(req kmsg.Request) int16 {
			if slices.Contains(api.GroupsOf(req), id) && which(req) {
				return code
			}
			return 0
		}
	})
}

// step executes the request and waits for its response. The caller holds mu.
func (u *Upstream) step(ctx context.Context, in group.Input) (kmsg.Response, error) {
	if txn, ok := in.Request.(*kmsg.TxnOffsetCommitRequest); ok {
		return u.commitInTransaction(ctx, txn)
	}
	if beat := u.heartbeatOtherType(in.Request); beat != nil {
		return beat, nil
	}
	response, err := u.execute(ctx, in)
	switch r := response.(type) {
	case *kmsg.OffsetCommitResponse:
		if in.Request.(*kmsg.OffsetCommitRequest).Group == "g" {
			u.Txns.recordCommit(r)
		}
	case *kmsg.OffsetFetchResponse:
		u.Txns.applyToFetch(in.Request.(*kmsg.OffsetFetchRequest), r)
		u.withhold(in.Request.(*kmsg.OffsetFetchRequest), r)
	}
	return response, err
}

// heartbeatOtherType handles heartbeats for, and deletion of, a share or streams group. It returns nil for other
// requests.
func (u *Upstream) heartbeatOtherType(req kmsg.Request) kmsg.Response {
	as := api.NoGroup
	switch r := req.(type) {
	case *kmsg.ShareGroupHeartbeatRequest:
		as = api.ShareGroup
	case *kmsg.StreamsGroupHeartbeatRequest:
		as = api.StreamsGroup
	case *kmsg.JoinGroupRequest: // Kafka turns an empty streams group into a classic one
		if r.Group == "g" && u.OtherType.Type == api.StreamsGroup && len(u.OtherType.Members) == 0 {
			u.OtherType = ownership.UpstreamGroup{}
		}
		return nil
	case *kmsg.DeleteGroupsRequest:
		if u.OtherType.Type != api.NoGroup {
			u.OtherType = ownership.UpstreamGroup{}
			return api.ErrorResponse(r, 0)
		}
		return nil
	default:
		return nil
	}
	info := u.State.Info("g")
	blocksShareGroup := info.Exists && as == api.ShareGroup
	inUse := u.OtherType.Type != api.NoGroup || blocksShareGroup || info.Members > 0
	if u.OtherType.Type != as && inUse {
		return api.ErrorResponse(req, kerr.GroupIDNotFound.Code)
	}
	u.OtherType.Type = as
	return api.ErrorResponse(req, 0)
}

// commitInTransaction validates the member, if there is one, like a heartbeat.
func (u *Upstream) commitInTransaction(ctx context.Context, req *kmsg.TxnOffsetCommitRequest) (kmsg.Response, error) {
	if req.Generation >= 0 || req.MemberID != "" {
		beat := kmsg.NewPtrHeartbeatRequest()
		beat.Version = 3
		beat.Group = req.Group
		beat.MemberID = req.MemberID
		beat.Generation = req.Generation
		beat.InstanceID = req.InstanceID
		response, err := u.execute(ctx, group.Input{Request: beat})
		if err != nil {
			return nil, err
		}
		if code := response.(*kmsg.HeartbeatResponse).ErrorCode; code != 0 && code != kerr.RebalanceInProgress.Code {
			return api.ErrorResponse(req, code), nil
		}
	}
	return api.ErrorResponse(req, u.Txns.commit(req)), nil
}

func (u *Upstream) execute(ctx context.Context, in group.Input) (kmsg.Response, error) {
	for at := u.State.Deadline(); !at.IsZero() && !at.After(time.Now()); at = u.State.Deadline() {
		u.Collect(u.State.Tick(time.Now()))
	}
	u.calls++
	call := u.calls
	in.Call = call
	in.Topics = u.Topics
	effects := u.State.Step(time.Now(), in)
	for {
		u.Collect(effects)
		if response, ok := u.responses[call]; ok {
			delete(u.responses, call)
			return response, nil
		}
		u.mu.Unlock()
		time.Sleep(100 * time.Millisecond)
		u.mu.Lock()
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		effects = u.State.Tick(time.Now())
	}
}

// Collect stores the responses in effects for the requests that wait for them. The caller holds the lock.
func (u *Upstream) Collect(effects group.Effects) {
	for _, r := range effects.Replies {
		u.responses[r.Call] = r.Response
	}
}

// WithLock runs f with the lock held.
func (u *Upstream) WithLock(f func()) { u.mu.Lock(); defer u.mu.Unlock(); f() }

// Count returns Requests[name].
func (u *Upstream) Count(name string) (n int) {
	u.WithLock(func() { n = u.Requests[name] })
	return n
}

// MustRequest is like Request, but fails the test on an error.
func (u *Upstream) MustRequest(t *testing.T, r kmsg.Request) kmsg.Response {
	t.Helper()
	response, err := u.Request(t.Context(), r)
	if err != nil {
		t.Fatal(err)
	}
	return response
}

// Offset returns the committed offset for partition 0 of orders, or -1.
func (u *Upstream) Offset(t *testing.T) int64 {
	t.Helper()
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Group = "g"
	for _, topic := range u.MustRequest(t, req).(*kmsg.OffsetFetchResponse).Topics {
		for _, p := range topic.Partitions {
			if topic.Topic == "orders" && p.Partition == 0 {
				return p.Offset
			}
		}
	}
	return -1
}

// Members returns the instance ids, or else the member ids, of the members of group g.
func (u *Upstream) Members(t *testing.T) string {
	t.Helper()
	req := kmsg.NewPtrDescribeGroupsRequest()
	req.Groups = []string{"g"}
	var names []string
	for _, m := range u.MustRequest(t, req).(*kmsg.DescribeGroupsResponse).Groups[0].Members {
		if m.InstanceID != nil {
			names = append(names, *m.InstanceID)
		} else {
			names = append(names, m.MemberID)
		}
	}
	return strings.Join(names, " ")
}

// JoinDirectly joins group g as a consumer that bypasses the sidecars.
func (u *Upstream) JoinDirectly(t *testing.T, memberID string) *kmsg.JoinGroupResponse {
	t.Helper()
	req := kmsg.NewPtrJoinGroupRequest()
	req.Group = "g"
	req.ProtocolType = "consumer"
	req.MemberID = memberID
	req.SessionTimeoutMillis = 10000
	req.RebalanceTimeoutMillis = 10000
	req.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range"}}
	resp := u.MustRequest(t, req).(*kmsg.JoinGroupResponse)
	if resp.ErrorCode == kerr.MemberIDRequired.Code {
		return u.JoinDirectly(t, resp.MemberID)
	}
	return resp
}

// configure rejects the value "wrong". It also rejects group resources unless the fake upstream supports group configs.
func (u *Upstream) configure(req kmsg.Request) kmsg.Response {
	set := func(resource string, values map[string]*string, only bool) int16 {
		for name, value := range values {
			isInvalid := value != nil && *value == "wrong"
			if u.GroupConfigs == nil || isInvalid {
				return kerr.InvalidRequest.Code
			}
			if name == HeartbeatConfig && value != nil && *value == "500" { // below the brokers' minimum
				return kerr.InvalidConfig.Code
			}
		}
		for name, value := range values {
			if value == nil && !only {
				delete(u.GroupConfigs, resource+" "+name)
			} else if !only {
				u.GroupConfigs[resource+" "+name] = *value
			}
		}
		return 0
	}
	switch req := req.(type) {
	case *kmsg.IncrementalAlterConfigsRequest:
		resp := &kmsg.IncrementalAlterConfigsResponse{}
		for _, r := range slices.Backward(req.Resources) { // Kafka does not preserve the order
			values := map[string]*string{}
			for _, c := range r.Configs {
				values[c.Name] = c.Value
			}
			resp.Resources = append(resp.Resources, kmsg.IncrementalAlterConfigsResponseResource{
				ResourceType: r.ResourceType,
				ResourceName: r.ResourceName,
				ErrorCode:    set(r.ResourceName, values, req.ValidateOnly),
			})
		}
		return resp
	case *kmsg.AlterConfigsRequest:
		resp := &kmsg.AlterConfigsResponse{}
		for _, r := range req.Resources {
			values := map[string]*string{}
			for _, c := range r.Configs {
				values[c.Name] = c.Value
			}
			resp.Resources = append(resp.Resources, kmsg.AlterConfigsResponseResource{
				ResourceType: r.ResourceType,
				ResourceName: r.ResourceName,
				ErrorCode:    set(r.ResourceName, values, req.ValidateOnly),
			})
		}
		return resp
	}
	resp := &kmsg.DescribeConfigsResponse{}
	for _, r := range req.(*kmsg.DescribeConfigsRequest).Resources {
		answer := kmsg.DescribeConfigsResponseResource{ResourceType: r.ResourceType, ResourceName: r.ResourceName}
		if u.GroupConfigs == nil {
			answer.ErrorCode = kerr.InvalidRequest.Code
		}
		for _, key := range slices.Sorted(maps.Keys(u.GroupConfigs)) {
			name, matches := strings.CutPrefix(key, r.ResourceName+" ")
			if matches && (r.ConfigNames == nil || slices.Contains(r.ConfigNames, name)) {
				answer.Configs = append(answer.Configs, kmsg.DescribeConfigsResponseResourceConfig{
					Name:   name,
					Source: kmsg.ConfigSourceGroupConfig,
					Value:  new(u.GroupConfigs[key]),
				})
			}
		}
		resp.Resources = append(resp.Resources, answer)
	}
	return resp
}

// Relay executes a client's request, keeping its version and client id.
func (u *Upstream) Relay(ctx context.Context, client, _ string, req kmsg.Request, sendBy time.Time) (kmsg.Response, error) {
	if !sendBy.IsZero() && !time.Now().Before(sendBy) {
		return nil, os.ErrDeadlineExceeded
	}
	var slow time.Duration
	u.WithLock(func() { slow = u.RequestDelay["relayed"] + u.RequestDelay["relayed "+kmsg.NameForKey(req.Key())] })
	if slow > 0 && !sleep.For(ctx, slow) {
		return nil, ctx.Err()
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.Requests["relayed"]++
	if u.Down {
		return nil, cmp.Or(u.DownError, ErrDown)
	}
	if code := u.ErrorCodes["relayed"]; code != 0 {
		return api.ErrorResponse(req, code), nil
	}
	switch req.(type) {
	case *kmsg.ShareGroupDescribeRequest, *kmsg.StreamsGroupDescribeRequest:
		return u.describeOtherType(req)
	case *kmsg.ConsumerGroupHeartbeatRequest:
		if !u.KIP848 {
			return nil, kerr.UnsupportedVersion
		}
		if u.OtherType.Type != api.NoGroup {
			return api.ErrorResponse(req, kerr.GroupIDNotFound.Code), nil
		}
	}
	if u.LoseResponse == kmsg.NameForKey(req.Key()) {
		_, _ = u.step(ctx, group.Input{Request: req})
		return nil, ErrDown
	}
	in := group.Input{Request: req, NewID: uuid.NewV4().String(), Client: group.Client{ID: client, Host: "/10.0.0.1"}}
	if f, ok := req.(*kmsg.OffsetFetchRequest); ok && f.Version >= 8 {
		return u.fetchGroup(ctx, in, f)
	}
	return u.step(ctx, in)
}

// fetchGroup handles an OffsetFetch of version 8 or later, for one group.
func (u *Upstream) fetchGroup(ctx context.Context, in group.Input, f *kmsg.OffsetFetchRequest) (kmsg.Response, error) {
	g := f.Groups[0]
	one := kmsg.NewPtrOffsetFetchRequest()
	one.Version = 7
	one.Group = g.Group
	one.RequireStable = f.RequireStable
	for _, t := range g.Topics {
		one.Topics = append(one.Topics, kmsg.OffsetFetchRequestTopic{Topic: t.Topic, Partitions: t.Partitions})
	}
	in.Request = one
	response, err := u.step(ctx, in)
	if err != nil {
		return nil, err
	}
	found := response.(*kmsg.OffsetFetchResponse)
	all := kmsg.OffsetFetchResponseGroup{Group: g.Group, ErrorCode: found.ErrorCode}
	for _, t := range found.Topics {
		topic := kmsg.OffsetFetchResponseGroupTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			topic.Partitions = append(topic.Partitions, kmsg.OffsetFetchResponseGroupTopicPartition{
				Partition:   p.Partition,
				Offset:      p.Offset,
				LeaderEpoch: p.LeaderEpoch,
				Metadata:    p.Metadata,
				ErrorCode:   p.ErrorCode,
			})
		}
		all.Topics = append(all.Topics, topic)
	}
	return &kmsg.OffsetFetchResponse{Version: f.Version, Groups: []kmsg.OffsetFetchResponseGroup{all}}, nil
}

// Offsets returns all committed offsets of a group.
func (u *Upstream) Offsets(ctx context.Context, id string) ([]group.Offset, error) {
	return lookup.FetchOffsets(ctx, u, id)
}

// SetOffset sets an offset of group g in orders, whatever its members. The caller holds the lock.
func (u *Upstream) SetOffset(partition int32, offset int64) {
	u.State.Edit(time.Now(), func(ed group.Editor) {
		ed.Import("g", group.Offset{Partition: group.Partition{Topic: "orders", Index: partition}, Offset: offset, LeaderEpoch: -1})
	})
}

// EndTransaction commits the given offset for the partitions that are still Pending.
func (u *Upstream) EndTransaction(offset int64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for p := range u.Pending {
		u.SetOffset(p, offset)
	}
}

// DeleteOffset removes group g's upstream offsets without affecting its members.
func (u *Upstream) DeleteOffset() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.State.Edit(time.Now(), func(ed group.Editor) {
		for _, o := range slices.Collect(u.State.Offsets("g", u.Topics)) {
			ed.DeleteOffset("g", o.Partition)
		}
	})
}

// describeBroker returns the configuration of the only broker.
func (u *Upstream) describeBroker() kmsg.Response {
	replicas := "1"
	if u.NoOffsetsTopic {
		replicas = "3"
	}
	return &kmsg.DescribeConfigsResponse{Resources: []kmsg.DescribeConfigsResponseResource{{
		Configs: []kmsg.DescribeConfigsResponseResourceConfig{{Name: "offsets.topic.replication.factor", Value: &replicas}},
	}}}
}
