package acl

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/topic"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

type noTopics struct{}

func (noTopics) TopicName([16]byte) (string, bool)   { return "", false }
func (noTopics) IsHidden(_ string, id [16]byte) bool { return id == hiddenID }

var hiddenID = [16]byte{2}

// planFor returns the plan for a client that has exactly these permissions.
func planFor(req kmsg.Request, granted ...Permission) Plan {
	for k := (Check{Cache: new(Cache), Topics: noTopics{}}); ; {
		if plan := k.Request(req); k.Complete() {
			return plan
		}
		k.UnknownTopicIDs()
		for _, probe := range k.Probes() {
			for _, p := range probe.permissions {
				k.Record(Results{p: slices.Contains(granted, p)})
			}
		}
	}
}

// A request that names no resource must still prove the login, and every permission in the table must have a probe.
func TestEveryRequestAsksSomething(t *testing.T) {
	for key := range int16(kmsg.MaxKey + 1) {
		req := kmsg.RequestForKey(key)
		if req == nil || api.ACLOf(req).Group == 0 && key != kmsg.FindCoordinator.Int16() {
			continue
		}
		req.SetVersion(req.MaxVersion())
		k := Check{Cache: new(Cache), Topics: noTopics{}}
		if k.Request(req); len(k.Probes()) == 0 {
			t.Errorf("%s is served without a probe", kmsg.NameForKey(key))
		}
		if _, single := api.SingleGroup(req); single && planFor(req).Allowed != nil {
			t.Errorf("%s is served without a permission", kmsg.NameForKey(key))
		}
	}
	if plan := planFor(new(kmsg.ProduceRequest)); plan.Allowed != nil {
		t.Error("a request without a row is served")
	}
}

func TestEveryRequestForTheOffsetsTopicRequiresAPermission(t *testing.T) {
	for key := range int16(kmsg.MaxKey + 1) {
		if topic.Concerns(key) && offsetsTopicOperations[kmsg.Key(key)] == 0 {
			t.Errorf("%s has no entry in offsetsTopicOperations", kmsg.NameForKey(key))
		}
	}
}

func TestCommandsRequirePermissions(t *testing.T) {
	targets := []group.Target{{Topic: "t"}}
	seekWithScope := command.ControlRequest("g", nil, false)
	seekWithScope.Resources[0].Configs[0].Value = new(`{"action":"seek","scope":[{"topic":"t"}]}`)
	control := func(action group.Action) kmsg.Request {
		return command.ControlRequest("g", &group.Command{Action: action, Targets: targets}, false)
	}
	pauseWithStart := group.Command{Action: group.PauseAction, Targets: targets, Starts: targets}
	asTopic := command.HomesRequest("here", []string{"g"}, false)
	asTopic.Resources[0].ResourceType = kmsg.ConfigResourceTypeTopic
	malformed := command.ControlRequest("g", nil, true)
	malformed.Resources[0].Configs[0].Value = new("{")
	readGroup, describeGroup := onGroup(read, "g"), onGroup(describe, "g")
	for _, c := range []struct {
		req   kmsg.Request
		needs []Permission
	}{
		{command.HomesRequest("here", []string{"g"}, true), []Permission{describeGroup}},
		{command.HomesRequest("here", []string{"g"}, false), []Permission{readGroup}},
		{command.HomesRequest("upstream", []string{"g"}, false), []Permission{readGroup}},
		{asTopic, []Permission{readGroup}},
		{command.ControlRequest("g", nil, true), []Permission{describeGroup}},
		{malformed, []Permission{readGroup}},
		{control(group.PauseAction), []Permission{readGroup}},
		{control(group.ResumeAction), []Permission{readGroup}},
		{control(group.ThrottleAction), []Permission{readGroup}},
		{command.ControlRequest("g", &pauseWithStart, false), []Permission{readGroup, onTopic(read, "t")}},
		{seekWithScope, []Permission{readGroup, onTopic(read, "t")}},
		{control(group.SeekAction), []Permission{readGroup, onTopic(read, "t")}},
	} {
		name, _ := json.Marshal(c.req)
		if plan := planFor(c.req, c.needs...); plan.Allowed == nil || plan.Denied != nil || plan.Upstream != nil {
			t.Errorf("%s is denied with %v", name, c.needs)
		}
		for i, p := range c.needs {
			if plan := planFor(c.req, slices.Delete(slices.Clone(c.needs), i, i+1)...); plan.Allowed != nil {
				t.Errorf("%s is allowed without %v", name, p)
			}
		}
	}
}

// Reports and histories are for other sidecars. Removing a denied resource must not turn a request into one.
func TestClientsGetNoReports(t *testing.T) {
	for _, name := range []string{api.ReportConfig, api.OneReportConfig, api.HistoryConfig} {
		req := &kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{
			{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "g", ConfigNames: []string{name}},
			{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "denied"},
		}}
		if plan := planFor(req, onGroup(describeConfigs, "g")); plan.Allowed != nil {
			t.Errorf("the coordinator gets %+v", plan.Allowed)
		}
	}
}

func TestUncheckableNamesAreDenied(t *testing.T) {
	long := strings.Repeat("g", 1<<16+1) // a probe's length field would wrap around to "g"
	if plan := planFor(&kmsg.HeartbeatRequest{Group: long}, onGroup(read, long)); plan.Allowed != nil {
		t.Error("a group id that no probe can carry is allowed")
	}
	commit := &kmsg.OffsetCommitRequest{Version: 10, Group: "g", Topics: []kmsg.OffsetCommitRequestTopic{
		{TopicID: [16]byte{1}, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{}}}}}
	if plan := planFor(commit, onGroup(read, "g")); plan.Allowed != nil || api.FirstError(plan.Denied) != errUnknownTopicID {
		t.Errorf("a commit for an unknown topic id has the plan %+v", plan)
	}
	commit.Topics[0].TopicID = hiddenID
	if plan := planFor(commit, onGroup(read, "g")); plan.Allowed != nil || api.FirstError(plan.Denied) != errTopicDenied {
		t.Errorf("a commit for a hidden topic id has the plan %+v", plan)
	}
}

func TestStreamsMemberMustBeAbleToCreateItsTopics(t *testing.T) {
	req := &kmsg.StreamsGroupHeartbeatRequest{Group: "g", Topology: &kmsg.StreamsGroupHeartbeatRequestTopology{
		Subtopologies: []kmsg.StreamsGroupHeartbeatRequestTopologySubtopology{{StateChangelogTopics: []kmsg.TopicInfo{{Topic: "t"}}}},
	}}
	for p, want := range map[Permission]bool{onTopic(read, "t"): false, onTopic(create, "t"): true, onCluster(create): true} {
		if got := planFor(req, onGroup(read, "g"), onTopic(describe, "t"), p).Allowed != nil; got != want {
			t.Errorf("with %v: allowed is %t", p, got)
		}
	}
}

func TestOnlyKnownCodesGrantAPermission(t *testing.T) {
	p := onGroup(read, "g")
	probe := probesFor([]Permission{p})[0]
	for code := int16(-1); code < 200; code++ {
		results, err := probe.Interpret(&kmsg.HeartbeatResponse{ErrorCode: code})
		if results[p] != slices.Contains([]int16{0, 14, 15, 16, 24, 25, 68, 69}, code) ||
			(err == nil) != (results[p] || code == kerr.GroupAuthorizationFailed.Code) {
			t.Errorf("code %d: %v, %v", code, results, err)
		}
	}
	for _, p := range []Permission{onGroup(describe, "g"), onGroup(alterConfigs, "g"), onTopic(read, "t"), onCluster(describe)} {
		probe := probesFor([]Permission{p})[0]
		if results, err := probe.Interpret(probe.Request.ResponseKind()); err == nil {
			t.Errorf("an empty response gives %v", results)
		}
	}
}

// The transaction coordinator reports a pending transition before it looks at the producer id.
func TestBusyTransactionGrantsThePermission(t *testing.T) {
	p := Permission{kmsg.ACLOperationWrite, txnResource, "id", "g"}
	resp := &kmsg.AddOffsetsToTxnResponse{ErrorCode: kerr.ConcurrentTransactions.Code}
	if results, err := probesFor([]Permission{p})[0].Interpret(resp); !results[p] {
		t.Errorf("not granted: %v", err)
	}
}

func TestCacheIsLimited(t *testing.T) {
	var c Cache
	for i := range 50_000 {
		c.Store(Results{onGroup(read, fmt.Sprint(i)): true}, time.Time{})
	}
	if n := len(c.grants); n == 0 || n > maxCacheBytes/entryBytes {
		t.Errorf("the cache has %d entries", n)
	}
}

func TestControlResponseHidesTopics(t *testing.T) {
	partitions := []group.TopicPartitions{{Topic: "open"}, {Topic: "secret"}}
	described, _ := json.Marshal(group.Description{
		Offsets: []group.OffsetDescription{{Topic: "open"}, {Topic: "secret"}},
		Members: []group.MemberDescription{{Topics: []string{"open", "secret"}, Partitions: partitions, Moving: partitions}},
		Control: &group.Control{
			Pauses: group.Pauses{{Topic: "open"}, {Topic: "secret"}},
			Entries: group.PauseEntries{
				{Targets: []group.Target{{Topic: "secret", Partition: -1}}, Except: []group.Target{{Topic: "secret"}}},
			},
			Seeks:       []group.Seek{{Target: group.Target{Topic: "open"}}, {Target: group.Target{Topic: "secret"}}},
			Replayed:    []group.Partition{{Topic: "open"}, {Topic: "secret"}},
			Uncommitted: map[string]int32{"open": 1, "secret": 1},
		},
		Starts: &group.StartPlan{
			Found: []group.Target{{Topic: "open"}, {Topic: "secret"}}, Missing: []group.MissingStart{{Topic: "secret"}},
		},
	})
	req := command.ControlRequest("g", nil, true)
	if !planFor(req, onGroup(describe, "g")).FilterResponse {
		t.Error("the response is not filtered")
	}
	k := Check{Cache: new(Cache), Topics: noTopics{}}
	k.Record(Results{onTopic(describe, "open"): true, onTopic(describe, "secret"): false})
	resp := &kmsg.IncrementalAlterConfigsResponse{
		Resources: []kmsg.IncrementalAlterConfigsResponseResource{{ErrorMessage: new(string(described))}},
	}
	k.Response(req, resp)
	if got := *resp.Resources[0].ErrorMessage; strings.Contains(got, "secret") || strings.Count(got, `"open"`) != 9 {
		t.Error(got)
	}
	if got := *resp.Resources[0].ErrorMessage; !strings.Contains(got, `"hidden":2`) {
		t.Errorf("want a count of the hidden partitions without an offset, got %s", got)
	}
}

// A broker would echo another name, so such a group could never be checked, and would break everyone's ListGroups.
func TestNameThatIsNotUTF8IsDenied(t *testing.T) {
	if planFor(&kmsg.HeartbeatRequest{Group: "g\xff"}, onGroup(read, "g\xff")).Allowed != nil {
		t.Error("the request is allowed")
	}
}

func TestGroupSettingsNeedABrokerThatHasThem(t *testing.T) {
	described := func(code int16, configs int) kmsg.Response {
		return &kmsg.DescribeConfigsResponse{Resources: []kmsg.DescribeConfigsResponseResource{
			{ResourceName: "g", ErrorCode: code, Configs: make([]kmsg.DescribeConfigsResponseResourceConfig, configs)},
		}}
	}
	altered := func(code int16) kmsg.Response {
		return &kmsg.IncrementalAlterConfigsResponse{
			Resources: []kmsg.IncrementalAlterConfigsResponseResource{{ResourceName: "g", ErrorCode: code}},
		}
	}
	for name, test := range map[string]struct {
		op       kmsg.ACLOperation
		response kmsg.Response
		want     string
	}{
		"Kafka 4 describes":        {describeConfigs, described(0, 1), "granted"},
		"Kafka 4 alters":           {alterConfigs, altered(0), "granted"},
		"Kafka 4 denies":           {describeConfigs, described(errGroupDenied, 0), "denied"},
		"Kafka 3":                  {alterConfigs, altered(kerr.InvalidRequest.Code), "denied"},
		"Redpanda checks nothing":  {describeConfigs, described(0, 0), "denied"},
		"Redpanda, a user":         {alterConfigs, altered(kerr.ClusterAuthorizationFailed.Code), "denied"},
		"Redpanda, an admin":       {alterConfigs, altered(kerr.InvalidConfig.Code), "denied"},
		"the controller times out": {alterConfigs, altered(kerr.RequestTimedOut.Code), "undecided"},
		"no login":                 {describeConfigs, described(kerr.IllegalSaslState.Code, 0), "undecided"},
	} {
		p, got := onGroup(test.op, "g"), "denied"
		if results, err := probesFor([]Permission{p})[0].Interpret(test.response); err != nil {
			got = "undecided"
		} else if results[p] {
			got = "granted"
		}
		if got != test.want {
			t.Errorf("%s: %s, want %s", name, got, test.want)
		}
	}
}
