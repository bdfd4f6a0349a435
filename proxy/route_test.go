package proxy

import (
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestUnknownKeysPassToTheirOwnBroker(t *testing.T) {
	if r := routeOf(9999); r.action != pass || !r.pinnedToBroker || r.hidden {
		t.Errorf("%+v", r)
	}
}

func TestRewriteRoutesMatchWirePackage(t *testing.T) {
	for key, r := range routes {
		_, known := wire.MaxRewriteVersion(key)
		if wanted := r.action == rewrite || key == keyFindCoordinator; wanted != known {
			t.Errorf("api key %d: rewritten %v, known to wire %v", key, wanted, known)
		}
		if read := r.versions != nil; (read && key != keyAddOffsetsToTxn) != (r.action == coordinate || r.action == local) {
			t.Errorf("api key %d: action %d, own versions %v, read %v", key, r.action, r.alwaysAdvertised, read)
		}
	}
}

// routeFor returns the route of a client request, including inspection of its body.
func routeFor(h wire.RequestHeader, frame []byte) *route {
	r := routeByHeader(h)
	if r.inspect != nil {
		r, _ = r.refine(nil, request{RequestHeader: h, frame: frame})
	}
	return r
}

// The routing table must agree with the coordinator's own API table.
func TestUpstreamOnlyRequestsAreRelayed(t *testing.T) {
	for key, r := range routes {
		if upstreamOnly := api.TraitsOf(kmsg.RequestForKey(key)).UpstreamOnly(); r.action == coordinate && upstreamOnly == r.alwaysAdvertised {
			t.Errorf("api key %d: always advertised %v, upstream only %v", key, r.alwaysAdvertised, upstreamOnly)
		}
	}
}

// wire.DecodeRequest limits the size of all but group requests, so these must have their schemas in groupRequests.
func TestLargeRequestsForTheCoordinatorAreDecoded(t *testing.T) {
	for key, r := range routes {
		if r.action != coordinate {
			continue
		}
		for version := r.versions.min; version <= r.versions.max; version++ {
			h, frame := frameOf(t, kmsg.RequestForKey(key), version)
			if _, err := wire.DecodeRequest(h, append(frame, make([]byte, 1<<20)...)); err != nil {
				t.Error(err)
			}
		}
	}
}

func TestRouteDependsOnRequestBody(t *testing.T) {
	find := func(kind int8) kmsg.Request {
		req := kmsg.NewPtrFindCoordinatorRequest()
		req.CoordinatorType = kind
		return req
	}
	migration := kmsg.NewPtrIncrementalAlterConfigsRequest()
	migration.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "g",
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: command.HomeConfig}}}}
	for _, c := range []struct {
		what    string
		req     kmsg.Request
		version int16
		want    action
	}{
		{"Produce without addresses in its response", kmsg.NewPtrProduceRequest(), 9, pass},
		{"Produce", kmsg.NewPtrProduceRequest(), 10, rewrite},
		{"SaslHandshake without frames after it", kmsg.NewPtrSASLHandshakeRequest(), 0, refuse},
		{"SaslHandshake", kmsg.NewPtrSASLHandshakeRequest(), 1, pass},
		{"the coordinator of a group", find(0), 4, local},
		{"the coordinator of a transaction", find(1), 4, rewrite},
		{"migrating a group", migration, 1, coordinate},
	} {
		if got := routeFor(frameOf(t, c.req, c.version)).action; got != c.want {
			t.Errorf("%s: action %d, want %d", c.what, got, c.want)
		}
	}
	forReport := kmsg.NewPtrDescribeConfigsRequest()
	forReport.Resources = []kmsg.DescribeConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ConfigNames: []string{api.ReportConfig},
	}}
	h, frame := frameOf(t, forReport, 4)
	for peer, want := range map[bool]action{false: pass, true: coordinate} {
		if r, err := routeByHeader(h).refine(nil, request{RequestHeader: h, frame: frame, fromPeer: peer}); err != nil || r.action != want {
			t.Errorf("a report, forwarded %v: action %d, want %d", peer, r.action, want)
		}
	}
}

// Without the consumer protocol, groups have no local configuration. A peer that forwards such a request has advertised
// the protocol.
func TestGroupConfigsGoToCoordinatorIfConsumerProtocolIsServed(t *testing.T) {
	requestsFor := func(kind kmsg.ConfigResourceType) []kmsg.Request {
		const topic = kmsg.ConfigResourceTypeTopic
		return []kmsg.Request{
			&kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{{ResourceType: kind}, {ResourceType: topic}}},
			&kmsg.AlterConfigsRequest{Resources: []kmsg.AlterConfigsRequestResource{{ResourceType: topic}, {ResourceType: kind}}},
			&kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{ResourceType: kind}, {ResourceType: topic}}},
		}
	}
	report := &kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ConfigNames: []string{api.ReportConfig},
	}}}
	groups := requestsFor(kmsg.ConfigResourceTypeGroupConfig)
	for _, c := range []struct {
		what                   string
		requests               []kmsg.Request
		served, topicIDs, peer bool
		want                   action
	}{
		{"served", groups, true, true, false, coordinate},
		{"switched off", groups, false, true, false, pass},
		{"without topic ids", groups, true, false, false, pass},
		{"from a peer", groups, false, false, true, coordinate},
		{"of topics", requestsFor(kmsg.ConfigResourceTypeTopic), true, true, false, pass},
		{"a client's report", []kmsg.Request{report}, true, true, false, pass},
	} {
		p := &Proxy{config: Config{ConsumerProtocol: func() bool { return c.served }}}
		p.table.proxy, p.table.topicIDs = p, c.topicIDs
		for _, req := range c.requests {
			h, frame := frameOf(t, req, req.MaxVersion())
			if r, err := routeByHeader(h).refine(p, request{RequestHeader: h, frame: frame, fromPeer: c.peer}); err != nil || r.action != c.want {
				t.Errorf("%s, %s: action %d, want %d (%v)", c.what, kmsg.NameForKey(req.Key()), r.action, c.want, err)
			}
		}
	}
}

func TestPinnedRequestsGoOnlyToTheirBroker(t *testing.T) {
	configs := func(kind kmsg.ConfigResourceType, name string) *kmsg.DescribeConfigsRequest {
		req := kmsg.NewPtrDescribeConfigsRequest()
		r := kmsg.NewDescribeConfigsRequestResource()
		r.ResourceType, r.ResourceName = kind, name
		req.Resources = append(req.Resources, r)
		return req
	}
	alter := func(kind kmsg.ConfigResourceType, name string) *kmsg.IncrementalAlterConfigsRequest {
		req := kmsg.NewPtrIncrementalAlterConfigsRequest()
		r := kmsg.NewIncrementalAlterConfigsRequestResource()
		r.ResourceType, r.ResourceName = kind, name
		req.Resources = append(req.Resources, r)
		return req
	}
	transactional := kmsg.NewPtrInitProducerIDRequest()
	transactional.TransactionalID = new("tx")
	for _, c := range []struct {
		what  string
		req   kmsg.Request
		bound bool
	}{
		{"Produce", kmsg.NewPtrProduceRequest(), true},
		{"Fetch", kmsg.NewPtrFetchRequest(), true},
		{"ListOffsets", kmsg.NewPtrListOffsetsRequest(), true},
		{"EndTxn", kmsg.NewPtrEndTxnRequest(), true},
		{"DescribeLogDirs", kmsg.NewPtrDescribeLogDirsRequest(), true},
		{"Metadata", kmsg.NewPtrMetadataRequest(), false},
		{"DescribeCluster", kmsg.NewPtrDescribeClusterRequest(), false},
		{"CreateTopics", kmsg.NewPtrCreateTopicsRequest(), false},
		{"FindCoordinator", kmsg.NewPtrFindCoordinatorRequest(), false},
		{"PushTelemetry", kmsg.NewPtrPushTelemetryRequest(), true}, // that broker issued the subscription
		{"InitProducerId of a transaction", transactional, true},
		{"InitProducerId without one", kmsg.NewPtrInitProducerIDRequest(), false},
		{"a topic's configuration", configs(kmsg.ConfigResourceTypeTopic, "t"), false},
		{"a broker's configuration", configs(kmsg.ConfigResourceTypeBroker, "1"), true},
		{"all brokers' configuration", configs(kmsg.ConfigResourceTypeBroker, ""), false},
		{"a broker's loggers", configs(kmsg.ConfigResourceTypeBrokerLogger, "1"), true},
		{"changing a topic's configuration", alter(kmsg.ConfigResourceTypeTopic, "t"), false},
		{"changing a broker's configuration", alter(kmsg.ConfigResourceTypeBroker, "1"), true},
	} {
		h, frame := frameOf(t, c.req, c.req.MaxVersion())
		if got := routeFor(h, frame).pinnedToBroker; got != c.bound {
			t.Errorf("%s: bound %v", c.what, got)
		}
	}
	if h, frame := frameOf(t, transactional, 4); !routeFor(h, frame[:h.Length]).pinnedToBroker {
		t.Error("an undecodable request must go to the listener's broker")
	}
}
