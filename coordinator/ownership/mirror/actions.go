package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	actionTimeout   = time.Minute
	refreshTimeout  = 500 * time.Millisecond // before a write, which then goes ahead with older topic metadata
	configTimeout   = 2 * time.Second        // a migration does not depend on its group's configuration
	logStartTimeout = 5 * time.Second        // most reads can do without the partitions that have no leader
)

// Reading pending offsets takes about 200 bytes for each partition of a group's topics, even if it has few offsets.
const (
	largeReadPartitions = 1000
	maxLargeReads       = 4 // in flight
)

// execute fills in the result of an action.
func (m *Mirror) execute(ctx context.Context, a *ownership.Action, r *ownership.Result) (err error) {
	switch a.Kind {
	case ownership.Describe:
		r.Group, err = m.Describe(ctx, a.Group)
	case ownership.Read:
		err = m.read(ctx, a, r)
		r.NoOffsetsTopic = a.ProbeOffsetTopic && errors.Is(err, kerr.CoordinatorNotAvailable) &&
			m.cannotCreateOffsetsTopic(ctx)
	case ownership.ReadPending:
		err = m.readOffsets(ctx, a, r, true)
	case ownership.Check:
		err = m.check(ctx, a)
	case ownership.Join:
		err = m.claim(ctx, a, r)
	case ownership.Write:
		r.Codes, err = m.commit(ctx, a.Group, a.Claim, a.Offsets)
	case ownership.Leave:
		err = m.leave(ctx, a.Group, a.Claim)
	case ownership.DeleteOffsets:
		err = m.deleteOffsets(ctx, a, r)
	case ownership.DeleteGroup:
		err = m.deleteGroup(ctx, a.Group, r)
	case ownership.WriteConfig:
		r.ConfigErr = m.writeConfig(ctx, a)
	case ownership.WritePauses:
		err = m.writePauses(ctx, a, r)
	}
	return err
}

// request sends a group request, and returns the response's first error code as an error.
func request[R kmsg.Response](ctx context.Context, upstream api.Requester, req kmsg.Request) (r R, err error) {
	response, err := upstream.Request(ctx, req)
	if err != nil {
		return r, err
	}
	return response.(R), kerr.ErrorForCode(api.FirstError(response))
}

// read describes a group and, if the sidecars could claim it, gets its offsets and whatever else the action asks for.
func (m *Mirror) read(ctx context.Context, a *ownership.Action, r *ownership.Result) (err error) {
	if r.Group, err = m.describe(ctx, a); err != nil {
		return err
	}
	taken := r.Group.ExcludesClassic() || len(r.Group.Members) > 0
	r.NoConsumerProtocol = a.ProbeProtocol && (taken || len(r.Group.Waiting) > 0) && m.lacksConsumerProtocol(ctx, a.Group)
	if taken {
		return nil
	}
	if err = m.readOffsets(ctx, a, r, !a.OnlyIfUnclaimed || r.Group.Holder == ""); err != nil {
		return err
	}
	if a.WithLogStarts {
		r.LogStarts = m.readLogStarts(ctx, r.Offsets)
	}
	if r.Group.Holder != "" && a.Claim == (ownership.Claim{}) { // a leftover placeholder may have expired meanwhile
		g, err := m.describe(ctx, a)
		if err != nil {
			return err
		}
		if g.Holder == "" {
			*r = ownership.Result{}
			return m.read(ctx, a, r)
		}
	}
	if a.WithConfig {
		r.Config, r.ConfigErr = m.readConfig(ctx, a.Group)
	}
	return nil
}

// readOffsets gets all of a group's offsets, and refreshes their topics: a group must not start in the middle of a
// recreated topic. With pending, it also asks for every partition of those topics by name, because a response for all
// topics omits partitions that have only a pending offset (OffsetMetadataManager.fetchAllOffsets).
func (m *Mirror) readOffsets(ctx context.Context, a *ownership.Action, r *ownership.Result, pending bool) (err error) {
	if r.Offsets, err = lookup.FetchOffsets(ctx, m.upstream, a.Group); err != nil {
		return err
	}
	extractPauses(r)
	r.Offsets = slices.DeleteFunc(r.Offsets, func(o group.Offset) bool { return m.isLocalTopic(o.Topic) })
	names, topics := slices.Clone(a.Topics), m.loop.Topics()
	for _, o := range r.Offsets {
		if len(names) == 0 || names[len(names)-1] != o.Topic {
			names = append(names, o.Topic)
		}
	}
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	old := slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		_, _, known := topics.Topic(name)
		return known && !pending && topics.Fresh(name, ownership.TopicsFreshFor)
	})
	if len(old)+len(a.TopicIDs) > 0 {
		if err := m.loop.Refresh(ctx, old, a.TopicIDs); err != nil {
			return err
		}
	}
	if pending {
		r.Checked = names
		for _, id := range a.TopicIDs {
			name, known := topics.TopicName(id)
			if !known {
				name = string(id[:])
			}
			r.Checked = append(r.Checked, name)
		}
		r.Checked = slices.Compact(slices.Sorted(slices.Values(r.Checked)))
		err = m.readPending(ctx, a.Group, r)
	}
	for i := range r.Offsets {
		r.Offsets[i].TopicID, _, _ = topics.Topic(r.Offsets[i].Topic)
	}
	return err
}

// readLogStarts returns the first offset in each partition of the offsets' topics, unless its leader does not respond.
// It is 0 if the partition no longer exists.
func (m *Mirror) readLogStarts(ctx context.Context, offsets []group.Offset) map[group.Partition]int64 {
	const earliest = -2

	starts := map[group.Partition]int64{}
	partitionCounts := map[string]int32{}
	for _, o := range offsets {
		_, count, _ := m.loop.Topics().Topic(o.Topic)
		partitionCounts[o.Topic] = count
		if o.Index >= count {
			starts[o.Partition] = 0
		}
	}

	timestamps := map[lag.TopicPartition]int64{}
	for topic, count := range partitionCounts {
		for index := range count {
			timestamps[lag.TopicPartition{Topic: topic, Partition: index}] = earliest
		}
	}

	ctx, cancel := context.WithTimeout(ctx, logStartTimeout)
	defer cancel()
	listed, err := lag.ListOffsets(ctx, m.upstream, timestamps, lag.ReadCommitted)
	if err != nil {
		m.logger.Debug("failed to list log start offsets", "err", err)
	}
	for p, start := range listed {
		starts[group.Partition{Topic: p.Topic, Index: p.Partition}] = start
	}
	return starts
}

func (m *Mirror) isLocalTopic(topic string) bool { return m.localTopic && topic == group.OffsetsTopic }

// readPending asks for the stable offset of each partition in r.Checked, and finds the hidden topics among them. Kafka
// omits those from a fetch of all offsets.
func (m *Mirror) readPending(ctx context.Context, id string, r *ownership.Result) error {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Group, req.RequireStable = id, true
	var partitionCounts []int32 // of each topic in req
	partitions := 0
	for _, name := range r.Checked {
		if m.isLocalTopic(name) {
			continue
		}
		if m.loop.Topics().IsHidden(name, [16]byte{}) { // first, so that a topic that becomes visible is not skipped
			r.Hidden = append(r.Hidden, name)
		} else if _, n, known := m.loop.Topics().Topic(name); known {
			req.Topics = append(req.Topics, kmsg.OffsetFetchRequestTopic{Topic: name})
			partitionCounts = append(partitionCounts, n)
			partitions += int(n)
		}
	}
	if len(req.Topics) == 0 {
		return nil
	}
	if partitions > largeReadPartitions { // list the partitions only afterwards, because many reads may wait here
		select {
		case m.largeReads <- struct{}{}:
			defer func() { <-m.largeReads }()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	for i, n := range partitionCounts {
		req.Topics[i].Partitions = make([]int32, n)
		for p := range n {
			req.Topics[i].Partitions[p] = p
		}
	}
	at := make(map[group.Partition]int, len(r.Offsets))
	for i, o := range r.Offsets {
		at[o.Partition] = i
	}
	r.Absent = map[group.Partition]bool{}
	return lookup.FetchEach(ctx, m.upstream, req, func(o group.Offset, code int16) {
		switch i, listed := at[o.Partition]; {
		case code == kerr.UnstableOffsetCommit.Code:
			r.Pending = append(r.Pending, o.Partition)
		case code == kerr.TopicAuthorizationFailed.Code && o.Index == 0: // every partition has this code
			r.Hidden = append(r.Hidden, o.Topic)
		case code != 0:
		case o.Offset < 0:
			r.Absent[o.Partition] = !listed || r.Offsets[i].Offset < 0
		case listed:
			r.Offsets[i] = o
		default: // committed a moment ago
			r.Offsets = append(r.Offsets, o)
		}
	})
}

// check sends the placeholder's heartbeat, or refreshes a.Topics.
func (m *Mirror) check(ctx context.Context, a *ownership.Action) error {
	if a.Claim.MemberID != "" {
		return m.heartbeat(ctx, a.Group, a.Claim)
	}
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	_ = m.loop.Refresh(ctx, a.Topics, nil)
	return nil
}

// deleteOffsets ignores a rejection, because the offsets are already -1. Kafka 2.3 lacks the request, and it needs the
// DELETE ACL.
func (m *Mirror) deleteOffsets(ctx context.Context, a *ownership.Action, r *ownership.Result) error {
	req := kmsg.NewPtrOffsetDeleteRequest()
	req.Group = a.Group
	for _, p := range a.Partitions {
		if n := len(req.Topics); n == 0 || req.Topics[n-1].Topic != p.Topic {
			req.Topics = append(req.Topics, kmsg.OffsetDeleteRequestTopic{Topic: p.Topic})
		}
		t := &req.Topics[len(req.Topics)-1]
		t.Partitions = append(t.Partitions, kmsg.OffsetDeleteRequestTopicPartition{Partition: p.Index})
	}
	_, err := request[*kmsg.OffsetDeleteResponse](ctx, m.upstream, req)
	if api.IsRejection(err) {
		r.NotDeleted = errors.Is(err, kerr.GroupAuthorizationFailed)
		m.logger.Debug("failed to delete upstream offsets", "group", a.Group, "err", err)
		return nil
	}
	return err
}

func (m *Mirror) deleteGroup(ctx context.Context, id string, r *ownership.Result) error {
	_, err := request[*kmsg.DeleteGroupsResponse](ctx, m.upstream, &kmsg.DeleteGroupsRequest{Groups: []string{id}})
	r.NotDeleted = errors.Is(err, kerr.GroupAuthorizationFailed)
	if r.NotDeleted || errors.Is(err, kerr.GroupIDNotFound) {
		return nil
	}
	return err
}

// readConfig returns the consumer.* entries that are set for a group. A cluster without KIP-848 has none.
func (m *Mirror) readConfig(ctx context.Context, id string) (map[string]*string, error) {
	ctx, cancel := context.WithTimeout(ctx, configTimeout)
	defer cancel()
	if m.lacksConsumerProtocol(ctx, id) {
		return nil, nil
	}
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Resources = []kmsg.DescribeConfigsRequestResource{
		{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: id},
	}
	response, err := m.upstream.Request(ctx, req)
	if err != nil {
		return nil, err
	}
	config := map[string]*string{}
	for _, resource := range response.(*kmsg.DescribeConfigsResponse).Resources {
		err = kerr.ErrorForCode(resource.ErrorCode)
		for _, c := range resource.Configs {
			if c.Source == kmsg.ConfigSourceGroupConfig && group.IsLocalConfig(c.Name) {
				config[c.Name] = c.Value
			}
		}
	}
	return config, err
}

// writeConfig sets a group's consumer.* entries, and deletes the others. It names only entries that are set on either
// side, because an older cluster rejects those that it does not know.
func (m *Mirror) writeConfig(ctx context.Context, a *ownership.Action) error {
	var changes []configChange
	before, _ := m.readConfig(ctx, a.Group) // without the ACL for that, nothing is deleted
	for name := range before {
		if a.Config[name] == nil {
			changes = append(changes, configChange{Name: name, Op: kmsg.IncrementalAlterConfigOpDelete})
		}
	}
	for _, name := range group.ConfigOrder(a.Config) {
		changes = append(changes, configChange{Name: name, Value: a.Config[name]})
	}
	if len(changes) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, configTimeout)
	defer cancel()
	err := m.alterConfig(ctx, a.Group, changes)
	if len(changes) == 1 || !errors.Is(err, kerr.InvalidConfig) {
		return err
	}
	var skipped []error // one value that is out of range must not cost the others
	for i := range changes {
		if err = m.alterConfig(ctx, a.Group, changes[i:i+1]); err != nil && !errors.Is(err, kerr.InvalidConfig) {
			return err
		}
		skipped = append(skipped, err)
	}
	return errors.Join(skipped...)
}

type configChange = kmsg.IncrementalAlterConfigsRequestResourceConfig

func (m *Mirror) alterConfig(ctx context.Context, id string, changes []configChange) error {
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{
		{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: id, Configs: changes},
	}
	response, err := m.upstream.Request(ctx, req)
	if err != nil {
		return err
	}
	for _, result := range response.(*kmsg.IncrementalAlterConfigsResponse).Resources {
		err = kerr.ErrorForCode(result.ErrorCode)
		if err != nil && !api.IsDenied(err) && result.ErrorMessage != nil { // a denial's message only repeats the code
			err = fmt.Errorf("%w: %s", err, *result.ErrorMessage)
		}
	}
	return err
}
