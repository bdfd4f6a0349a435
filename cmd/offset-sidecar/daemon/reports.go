package daemon

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/router"
	"github.com/offset-sidecar/offset-sidecar/phrase"
	"github.com/offset-sidecar/offset-sidecar/upstream"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// maxHomes of groups are asked for at once: of more those at the end of the list may be on their way without its saying so.
const maxHomes = 1000

// askEndsFor is how long the brokers may take to tell where logs end, each of two times: a page waits for 5 s.
const askEndsFor = 1500 * time.Millisecond

// unanswered is the error when no coordinator is active, or it did not answer in time: how the cluster is says why.
func (s *Sidecar) unanswered() error {
	return fmt.Errorf("no coordinator answers; the sidecars: %s", s.Members().Summary)
}

// reports gives all groups in short, as the active sidecar knows them.
func (s *Sidecar) reports(ctx context.Context) (*coordinator.Reports, error) {
	all := &coordinator.Reports{}
	if err := s.askReport(ctx, coordinator.ReportConfig, "", all); err != nil {
		return nil, err
	}
	if !s.coordinator.Status().Active {
		s.coordinator.AddRefused(all) // a producer is refused by the sidecar beside it; or this one was active
	}
	if !all.Elsewhere {
		return all, nil
	}
	// Of groups that are at home at the upstream nothing is known here, or what was when they left.
	list := kmsg.NewPtrListGroupsRequest()
	list.Version = 4
	response, err := s.proxy.Ask(ctx, list)
	if err != nil {
		return all, nil
	}
	find := func(id string) (int, bool) {
		return slices.BinarySearchFunc(all.Groups, id, func(e coordinator.ShortEntry, id string) int { return strings.Compare(e.Group, id) })
	}
	byType := map[string]string{"share": coordinator.ByShare, "streams": coordinator.ByStreams}
	var unknown []string
	for _, g := range response.(*kmsg.ListGroupsResponse).Groups {
		entry := coordinator.ShortEntry{Summary: group.Summary{Group: g.Group, State: g.GroupState, Type: g.ProtocolType, Members: -1, Offsets: -1}, Home: group.Upstream.String(),
			Reason: cmp.Or(byType[g.ProtocolType], coordinator.ByPassthrough)}
		switch at, known := find(g.Group); {
		case !known && !strings.HasPrefix(g.Group, settings.OwnGroups):
			if all.Groups = slices.Insert(all.Groups, at, entry); entry.Reason == coordinator.ByPassthrough {
				unknown = append(unknown, g.Group)
			}
		case known && (all.Groups[at].Home == group.Upstream.String() || all.Groups[at].Home != group.Here.String() && all.Groups[at].State != g.GroupState):
			all.Groups[at].Summary, all.Groups[at].LastRebalance = entry.Summary, time.Time{}
		}
	}
	all.Groups = slices.DeleteFunc(all.Groups, func(e coordinator.ShortEntry) bool { return e.State == coordinator.UnknownState }) // there is none any more
	if len(unknown) == 0 {
		return all, nil
	}
	if response, err = s.proxy.Ask(ctx, router.HomesRequest("here", unknown[:min(len(unknown), maxHomes)], true)); err != nil {
		return all, nil
	}
	for _, r := range response.(*kmsg.IncrementalAlterConfigsResponse).Resources {
		if at, known := find(r.ResourceName); known && r.ErrorCode == 0 && r.ErrorMessage != nil { // some are on their way
			all.Groups[at].Home = router.ParseOwnership(r.ErrorMessage).Home
		}
	}
	return all, nil
}

// report explains one group.
func (s *Sidecar) report(ctx context.Context, id string) (*coordinator.Report, error) {
	r, config := &coordinator.Report{}, coordinator.ReportConfig
	if id == "" {
		config = coordinator.OneReportConfig
	}
	if err := s.askReport(ctx, config, id, r); err != nil {
		return nil, err
	}
	if !s.coordinator.Status().Active {
		r.AddRefusals(s.coordinator.Refusals(id)) // a producer is refused by the sidecar beside it; or this one was active
	}
	if !r.Known && !r.Occupied && r.Refused == "" && r.Trouble == "" && len(r.Refusals) == 0 && r.Home == group.Here.String() {
		check := s.addressed(fmt.Sprintf("'offset-sidecar adopt --check %s'", phrase.Quoted(id)))
		if there := s.coordinator.There(ctx, id); there != "" {
			return nil, absent(fmt.Sprintf("nobody has used the group %q through a sidecar yet; at your Kafka it is %s. %s says whether it may move", id, there, check))
		}
		if note := upstreamNote(s.upstream.Err()); note != "" {
			return nil, absent(fmt.Sprintf("nobody has used the group %q through a sidecar yet.%s", id, note))
		}
		return nil, fmt.Errorf("%w: %q%s %s shows those that there are, and %s what your Kafka has of it. Some consumers join only once their topic exists: see whether its name is right. Clients refused before %s, when this coordinator became active, may be in another sidecar's log",
			admin.ErrNoGroup, id, cmp.Or(phrase.DidYouMean(id, s.groupNames(ctx)), "."), s.addressed("'offset-sidecar groups list'"), check, admin.Clock(r.ActiveSince))
	}
	r.ShowUnread()
	s.askEnds(ctx, r)
	r.Sidecars = s.Members().Summary
	r.Explain()
	r.Summary += upstreamNote(s.upstream.Err())
	for i, advice := range r.Advice {
		r.Advice[i] = s.addressed(advice)
	}
	return r, nil
}

// upstreamNote returns the sentence that a group's summary ends with while requests to the upstream fail with err.
func upstreamNote(err error) string {
	switch {
	case err == nil:
		return ""
	case errors.Is(err, upstream.ErrLoginRequired): // clients with their own login still get records
		return " The upstream cluster requires a login and the sidecar has none, so groups ignore their existing offsets: " +
			"set --upstream-config."
	case errors.Is(err, upstream.ErrLoginRejected):
		return fmt.Sprintf(" But %v; %s.", err, upstream.Hint(err))
	}
	return fmt.Sprintf(" But your Kafka does not answer, so the group gets no records (%v): 'offset-sidecar doctor' finds out more.", err)
}

// absent is the error for a group that there is, but without what was asked for.
type absent string

func (a absent) Error() string        { return string(a) }
func (a absent) Is(target error) bool { return target == admin.ErrNoGroup }

// groupNames gives the names of all groups, as far as they are to be had.
func (s *Sidecar) groupNames(ctx context.Context) (names []string) {
	response, err := s.proxy.Ask(ctx, kmsg.NewPtrListGroupsRequest())
	if err != nil {
		return nil
	}
	for _, g := range response.(*kmsg.ListGroupsResponse).Groups {
		names = append(names, g.Group)
	}
	return names
}

// askReport has the active coordinator say what it knows of a group, or with "" of all: in the value of this configuration.
func (s *Sidecar) askReport(ctx context.Context, config, id string, into any) error {
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Version = 4 // whose texts may have any length
	req.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: kadm.ConfigResourceGroupConfig, ResourceName: id, ConfigNames: []string{config}}}
	response, err := s.proxy.Ask(ctx, req)
	if err != nil {
		return s.unanswered()
	}
	resources := response.(*kmsg.DescribeConfigsResponse).Resources
	if len(resources) != 1 || len(resources[0].Configs) != 1 || resources[0].Configs[0].Value == nil {
		return s.unanswered()
	}
	return json.Unmarshal([]byte(*resources[0].Configs[0].Value), into)
}

// askEnds adds the partitions' ends, as far as the upstream tells them.
func (s *Sidecar) askEnds(ctx context.Context, r *coordinator.Report) {
	req := kmsg.NewPtrListOffsetsRequest()
	req.ReplicaID = -1
	for _, o := range r.Offsets { // in the order of their topics
		if n := len(req.Topics); n == 0 || req.Topics[n-1].Topic != o.Topic {
			req.Topics = append(req.Topics, kmsg.ListOffsetsRequestTopic{Topic: o.Topic})
		}
		p := kmsg.NewListOffsetsRequestTopicPartition()
		p.Partition, p.Timestamp, p.CurrentLeaderEpoch = o.Partition, -1, -1
		t := &req.Topics[len(req.Topics)-1]
		t.Partitions = append(t.Partitions, p)
	}
	if len(req.Topics) == 0 {
		return
	}
	ends := s.ends(ctx, req)
	if len(ends) < len(r.Offsets) { // a broker that hangs may have been asked first, and keep back the others' answers
		maps.Copy(ends, s.ends(ctx, req))
	}
	for i := range r.Offsets {
		o := &r.Offsets[i]
		if end, known := ends[phrase.Partition(o.Topic, o.Partition)]; known {
			o.End = &end
			lag := max(0, end-o.Offset)
			if end <= o.NothingUntil {
				lag = 0
			}
			if o.Offset >= 0 && r.Reason != coordinator.ByShare { // which has read some of those
				o.Lag = &lag
				o.Behind = agreeing(o.Behind, lag)
			}
		}
	}
}

// ends gives the ends that are told, by topic/partition.
func (s *Sidecar) ends(ctx context.Context, req *kmsg.ListOffsetsRequest) map[string]int64 {
	ctx, cancel := context.WithTimeout(ctx, askEndsFor)
	defer cancel()
	ends := map[string]int64{}
	response, _ := s.kafka.Request(ctx, req) // an error may be one broker's, or that of a topic that is gone
	if listed, _ := response.(*kmsg.ListOffsetsResponse); listed != nil {
		for _, t := range listed.Topics {
			for _, p := range t.Partitions {
				if p.ErrorCode == 0 {
					ends[phrase.Partition(t.Topic, p.Partition)] = p.Offset
				}
			}
		}
	}
	return ends
}

// agreeing is how long a group is behind, which was found out at the last look at all groups, beside a lag of this moment.
func agreeing(behind *float64, lag int64) *float64 {
	switch none := 0.0; {
	case lag == 0:
		return &none
	case behind != nil && *behind == 0:
		return nil // there was nothing to read then
	}
	return behind
}

// past gives what a group has committed, as the active sidecar has it.
func (s *Sidecar) past(ctx context.Context, id string) (*coordinator.CommitHistory, error) {
	past := &coordinator.CommitHistory{}
	if err := s.askReport(ctx, coordinator.HistoryConfig, id, past); err != nil {
		return nil, err
	}
	if len(past.Commits) == 0 {
		names := s.groupNames(ctx)
		if slices.Contains(names, id) {
			return nil, absent(fmt.Sprintf("the group %q has committed nothing here. Of what is committed while a group is at home at your Kafka there is no history", id))
		}
		return nil, fmt.Errorf("%w with commits here: %q%s Of what is committed while a group is at home at your Kafka there is no history", admin.ErrNoGroup, id, cmp.Or(phrase.DidYouMean(id, names), "."))
	}
	return past, nil
}
