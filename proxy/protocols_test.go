package proxy_test

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// seesConsumerProtocol reports whether ConsumerGroupHeartbeat is advertised to a client with this software name.
func (c *client) seesConsumerProtocol(software string) bool {
	req := versioned(kmsg.NewPtrApiVersionsRequest(), 3)
	req.ClientSoftwareName, req.ClientSoftwareVersion = software, "1"
	return slices.ContainsFunc(c.call(req).(*kmsg.ApiVersionsResponse).ApiKeys, func(k kmsg.ApiVersionsResponseApiKey) bool { return k.ApiKey == 68 })
}

// usesConsumerProtocol reports whether both KIP-848 requests are served. Otherwise both must be rejected.
func (c *client) usesConsumerProtocol() bool {
	c.t.Helper()
	beat := api.FirstError(c.call(&kmsg.ConsumerGroupHeartbeatRequest{Version: 1, Group: "g"}))
	if described := api.FirstError(c.call(&kmsg.ConsumerGroupDescribeRequest{Groups: []string{"g"}})); described != beat ||
		beat != 0 && beat != kerr.UnsupportedVersion.Code {
		c.t.Fatalf("heartbeat error %d, describe error %d", beat, described)
	}
	return beat == 0
}

func TestConsumerProtocolStaysAvailableOnceAdvertised(t *testing.T) {
	var served atomic.Bool
	b := newBroker(t, 1, echoBody)
	conf := config(b.addr())
	conf.ConsumerProtocol = served.Load
	s := start(t, conf, func(s *testProxy) { s.brokers.set(b.broker()) })
	early, noAck := dial(t, s.Addr().String()), dial(t, s.Addr().String())
	if early.seesConsumerProtocol("kgo") || early.usesConsumerProtocol() {
		t.Error("the protocol is available too early")
	}
	if !noAck.seesConsumerProtocol("librdkafka") || noAck.usesConsumerProtocol() {
		t.Error("the protocol must be advertised to librdkafka and then rejected")
	}
	if !strings.Contains(s.logs.String(), "--group-protocols") {
		t.Error("the log does not name the cause")
	}
	served.Store(true)
	shown := dial(t, s.Addr().String())
	if !shown.seesConsumerProtocol("kgo") || !noAck.usesConsumerProtocol() {
		t.Error("the protocol is not served")
	}
	served.Store(false)
	if !shown.usesConsumerProtocol() {
		t.Error("the protocol was withdrawn from a client that has seen it")
	}
	if late := dial(t, s.Addr().String()); late.seesConsumerProtocol("kgo") || late.usesConsumerProtocol() {
		t.Error("the protocol is still available on a new connection")
	}
	if asked := b.requests(); len(asked) > 0 {
		t.Errorf("the upstream got a request of api key %d", asked[0].APIKey)
	}
}

func TestTheConsumerProtocolNeedsTopicIDs(t *testing.T) {
	for want, free := range map[bool]*kversion.Versions{false: kversion.V2_7_0(), true: kversion.V2_8_0()} {
		b := newBroker(t, 1, echoBody)
		b.versions.Store(new(func(r request) []byte {
			resp := &kmsg.ApiVersionsResponse{Version: r.APIVersion}
			free.EachMaxKeyVersion(func(key, newest int16) {
				resp.ApiKeys = append(resp.ApiKeys, kmsg.ApiVersionsResponseApiKey{ApiKey: key, MaxVersion: newest})
			})
			return wire.AppendResponse(nil, r.CorrelationID, resp)
		}))
		conf := config(b.addr())
		conf.ConsumerProtocol = func() bool { return true }
		c := dial(t, start(t, conf, func(s *testProxy) { s.brokers.set(b.broker()) }).Addr().String())
		if shown, served := c.seesConsumerProtocol("kgo"), c.usesConsumerProtocol(); shown != want || served != want {
			t.Errorf("with upstream Kafka %s: advertised %v, served %v", free.VersionGuess(), shown, served)
		}
	}
}

// Kafka 2.8 with an old inter.broker.protocol.version has Metadata v11, but its topics have no ids.
func TestFirstConsumerIsRejectedIfTopicsTurnOutToHaveNoIDs(t *testing.T) {
	b := newBroker(t, 1, echoBody)
	conf := config(b.addr())
	upstream := &brokers{withoutIDs: true}
	upstream.set(b.broker())
	conf.ConsumerProtocol = func() bool { return !upstream.LacksTopicIDs() }
	s := start(t, conf, func(s *testProxy) { s.brokers = upstream })
	c := dial(t, s.Addr().String())
	beat := func(epoch int32, topics ...string) int16 {
		return api.FirstError(c.call(&kmsg.ConsumerGroupHeartbeatRequest{
			Version: 1, Group: "g", MemberID: "m", MemberEpoch: epoch, SubscribedTopicNames: topics,
		}))
	}
	if !c.seesConsumerProtocol("kgo") || beat(0) != 0 {
		t.Fatal("the protocol is not served while no topic is known")
	}
	for _, code := range []int16{beat(0, "orders"), beat(1)} {
		if code != kerr.UnsupportedVersion.Code {
			t.Errorf("a heartbeat got error %d", code)
		}
	}
	for _, r := range s.echo.requests()[1:] {
		if epoch := r.Body.(*kmsg.ConsumerGroupHeartbeatRequest).MemberEpoch; epoch != -1 {
			t.Errorf("the coordinator got epoch %d; a rejected member must leave the group", epoch)
		}
	}
	if !strings.Contains(s.logs.String(), "no topic ids") {
		t.Error("the log does not name the cause")
	}
	if second := dial(t, s.Addr().String()); !second.seesConsumerProtocol("kgo") || second.usesConsumerProtocol() {
		t.Error("the client's second connection must advertise the protocol and reject it")
	}
}
