package proxy_test

import (
	"os"
	"slices"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

func kafka28Versions(r request) []byte {
	resp := &kmsg.ApiVersionsResponse{Version: r.APIVersion}
	kversion.V2_8_0().EachMaxKeyVersion(func(key, newest int16) {
		resp.ApiKeys = append(resp.ApiKeys, kmsg.ApiVersionsResponseApiKey{ApiKey: key, MaxVersion: newest})
	})
	return wire.AppendResponse(nil, r.CorrelationID, resp)
}

// librdkafka treats a topic that is missing from the response as deleted.
func TestTopicIDIsNotOmittedIfItsLookupFailed(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		b := newBroker(t, 1, nil)
		b.handle.Store(new(metadataOf(b)))
		b.versions.Store(new(kafka28Versions))
		c := dial(t, start(t, config(b.addr()), func(s *testProxy) {
			s.brokers.set(b.broker())
			s.brokers.refreshErr = os.ErrDeadlineExceeded
		}).Addr().String())
		c.call(metadata())
		c.send(1, &kmsg.MetadataRequest{Version: 12, Topics: []kmsg.MetadataRequestTopic{{TopicID: [16]byte{1}}}})
		c.closed()
	})
}

func TestMetadataByIDIsDowngradedForOldBrokers(t *testing.T) {
	known, unknown := [16]byte{1}, [16]byte{2}
	asked := make(chan *kmsg.MetadataRequest, 1)
	b := newBroker(t, 1, decodingHandler(func(req kmsg.Request) kmsg.Response {
		asked <- req.(*kmsg.MetadataRequest)
		return &kmsg.MetadataResponse{
			Version: req.GetVersion(), Brokers: []kmsg.MetadataResponseBroker{{NodeID: 1, Host: "127.0.0.1", Port: 1}},
			Topics: []kmsg.MetadataResponseTopic{{Topic: new("orders"), TopicID: known}},
		}
	}))
	b.versions.Store(new(kafka28Versions))
	conf := config(b.addr())
	conf.ConsumerProtocol = func() bool { return true }
	c := dial(t, start(t, conf, func(s *testProxy) {
		s.brokers.set(b.broker())
		s.brokers.names = map[[16]byte]string{known: "orders"}
	}).Addr().String())
	shown := c.call(kmsg.NewPtrApiVersionsRequest()).(*kmsg.ApiVersionsResponse).ApiKeys
	if !slices.ContainsFunc(shown, func(k kmsg.ApiVersionsResponseApiKey) bool { return k.ApiKey == 3 && k.MaxVersion == 12 }) {
		t.Fatalf("Metadata v12 is not advertised: %v", shown)
	}
	got := c.call(&kmsg.MetadataRequest{Version: 12, AllowAutoTopicCreation: true, Topics: []kmsg.MetadataRequestTopic{
		{TopicID: known}, {Topic: new(""), TopicID: unknown}, {Topic: new("audit")},
	}}).(*kmsg.MetadataResponse)
	if len(got.Topics) != 1 || got.Topics[0].TopicID != known {
		t.Errorf("the client got %+v", got.Topics)
	}
	req := <-asked
	var names []string
	for _, topic := range req.Topics {
		names = append(names, *topic.Topic)
	}
	if req.Version != 11 || req.AllowAutoTopicCreation || !slices.Equal(names, []string{"orders", "audit"}) {
		t.Errorf("the upstream got version %d for %v, creating topics: %v", req.Version, names, req.AllowAutoTopicCreation)
	}
}
