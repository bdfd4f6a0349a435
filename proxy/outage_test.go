package proxy_test

import (
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/topic"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/proxy"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/upstream"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// outage is a sidecar on a fake clock in front of one broker, which has the topic "listed" and any topic that is
// requested.
type outage struct {
	*testProxy
	t       *testing.T
	network *memnet.Host
	config  proxy.Config
	broker  *fakeBroker
}

// emptyLog is enough of a log to describe __consumer_offsets.
type emptyLog struct{ topic.Log }

func (emptyLog) LogID() [16]byte                     { return [16]byte{1} }
func (emptyLog) Follow(func(replicate.StoredRecord)) {}

func inOutage(t *testing.T, test func(*testing.T, *outage)) {
	inBubble(t, func(t *testing.T, network *memnet.Host, config proxy.Config) {
		ln, err := network.Listen("tcp", config.Upstream[0])
		if err != nil {
			t.Fatal(err)
		}
		config.Topic = topic.New(emptyLog{}, nil, discard, new(tracing.Metrics))
		o := &outage{t: t, network: network, config: config, broker: &fakeBroker{id: 1, conns: map[net.Conn]struct{}{}}}
		o.broker.handle.Store(new(decodingHandler(func(req kmsg.Request) kmsg.Response {
			resp := req.ResponseKind().(*kmsg.MetadataResponse)
			resp.Brokers = []kmsg.MetadataResponseBroker{{NodeID: 1, Host: "127.0.0.1", Port: 9001}}
			asked := req.(*kmsg.MetadataRequest).Topics
			if asked == nil {
				asked = metadataFor("listed").Topics
			}
			for _, one := range asked {
				resp.Topics = append(resp.Topics, kmsg.MetadataResponseTopic{
					Topic: one.Topic, Partitions: []kmsg.MetadataResponseTopicPartition{{Leader: 1}},
				})
			}
			return resp
		})))
		o.broker.accept(ln)
		o.testProxy = start(t, config, func(s *testProxy) { s.brokers.set(upstream.Broker{ID: 1, Host: "127.0.0.1", Port: 9001}) })
		defer func() {
			o.stop()
			o.broker.kill()
			time.Sleep(time.Second) // a hung broker polls for its end
		}()
		o.connect().call(metadata())
		test(t, o)
	})
}

func (o *outage) connect() *client { return dialPatiently(o.t, o.config.Listen) }

// metadataFor returns a request for these topics, or for all if there are none.
func metadataFor(topics ...string) *kmsg.MetadataRequest {
	req := versioned(kmsg.NewPtrMetadataRequest(), 12)
	for _, name := range topics {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	return req
}

// staysSilent fails the test if the connection delivers a response, or closes, within d.
func (c *client) staysSilent(d time.Duration) {
	c.t.Helper()
	_ = c.SetReadDeadline(time.Now().Add(d))
	if n, err := c.Read(make([]byte, 1)); !isTimeout(err) {
		c.t.Fatalf("read %d bytes, %v; want silence", n, err)
	}
	_ = c.SetReadDeadline(time.Time{})
}

func TestMetadataOfUncachedTopicsWaitsForTheUpstream(t *testing.T) {
	for name, req := range map[string]*kmsg.MetadataRequest{
		"by name":                metadataFor("new"),
		"with a cached topic":    metadataFor("cached", "new"),
		"with the offsets topic": metadataFor(topic.Name, "new"),
		"by id":                  {Version: 12, Topics: []kmsg.MetadataRequestTopic{{TopicID: [16]byte{7}}}},
		"all topics":             metadataFor(),
	} {
		t.Run(name, func(t *testing.T) {
			inOutage(t, func(t *testing.T, o *outage) {
				c := o.connect()
				c.call(metadataFor("cached"))
				o.broker.deaf.Store(true)
				c.send(1, req)
				c.staysSilent(20 * time.Second)
				o.connect().call(heartbeat("m"))
				o.broker.deaf.Store(false)
				_, body := c.receive()
				topics := decoded[*kmsg.MetadataResponse](t, req, body).Topics
				if len(topics) < max(1, len(req.Topics)) {
					t.Errorf("got %d topics", len(topics))
				}
				for _, got := range topics {
					if got.ErrorCode != 0 || len(got.Partitions) == 0 || got.Partitions[0].Leader != 1 {
						t.Errorf("got %+v", got)
					}
				}
				c.call(metadata()) // the late response on the first connection is not mistaken for this one
			})
		})
	}
}

func TestWaitingMetadataEndsWithTheUpstreamTimeout(t *testing.T) {
	inOutage(t, func(t *testing.T, o *outage) {
		o.broker.kill()
		c := o.connect()
		c.send(1, metadataFor("new"))
		c.staysSilent(o.config.UpstreamTimeout - time.Second)
		c.closed()
	})
}

// franz-go, sarama and kafkajs send Metadata and heartbeats on one connection.
func TestWaitingMetadataDoesNotBlockGroupRequests(t *testing.T) {
	inOutage(t, func(t *testing.T, o *outage) {
		c, req := o.connect(), metadataFor("cached", "new")
		c.call(metadataFor("cached"))
		o.broker.deaf.Store(true)
		c.send(1, req)
		c.staysSilent(10 * time.Second)
		began := time.Now()
		c.send(2, heartbeat("m"))
		_, body := c.receive()
		got := decoded[*kmsg.MetadataResponse](t, req, body).Topics
		if len(got) != 2 || len(got[0].Partitions) == 0 || got[1].ErrorCode != kerr.RequestTimedOut.Code {
			t.Errorf("got %+v", got)
		}
		if id, _ := c.receive(); id != 2 || time.Since(began) > time.Second {
			t.Errorf("response %d came after %v", id, time.Since(began))
		}

		c.pipeline(metadataFor(), heartbeat("m")) // a list of all topics cannot carry that error
		c.closed()
	})
}

func TestLibrdkafkaNeverGetsATopicErrorDuringAnOutage(t *testing.T) {
	inOutage(t, func(t *testing.T, o *outage) {
		o.broker.deaf.Store(true)
		c := o.connect()
		c.call(&kmsg.ApiVersionsRequest{Version: 3, ClientSoftwareName: "librdkafka", ClientSoftwareVersion: "2.0.2"})
		c.pipeline(metadataFor("new"), heartbeat("m"))
		c.staysSilent(20 * time.Second)
	})
}

func TestCachedTopicsSurviveARestartDuringAnOutage(t *testing.T) {
	inOutage(t, func(t *testing.T, o *outage) {
		c := o.connect()
		c.call(metadataFor())
		c.call(metadataFor("used"))
		synctest.Wait()
		o.stop()
		o.broker.kill()
		o.testProxy = start(t, o.config, func(s *testProxy) { s.store = o.store })
		for _, req := range []*kmsg.MetadataRequest{metadataFor("listed", "used", topic.Name), metadataFor()} {
			got := o.connect().call(req).(*kmsg.MetadataResponse).Topics
			if len(got) != 3 {
				t.Errorf("got %d topics", len(got))
			}
			for _, one := range got {
				if one.ErrorCode != 0 || len(one.Partitions) == 0 {
					t.Errorf("got %+v", one)
				}
			}
		}
	})
}

func TestSlowMetadataResponseIsDelivered(t *testing.T) {
	for _, name := range []string{"new", "cached"} {
		inOutage(t, func(t *testing.T, o *outage) {
			o.connect().call(metadataFor("cached"))
			before := len(o.broker.requests())
			respond := *o.broker.handle.Load()
			o.broker.handle.Store(new(func(r request) []byte {
				time.Sleep(12 * time.Second)
				return respond(r)
			}))
			defer time.Sleep(time.Minute) // for the repeated requests
			if got := o.connect().call(metadataFor(name)).(*kmsg.MetadataResponse).Topics; got[0].Partitions[0].Leader != 1 {
				t.Errorf("%s: got %+v", name, got)
			}
			if n := len(o.broker.requests()) - before; name == "cached" && n > 2 {
				t.Errorf("the slow broker got %d copies of the request", n)
			}
		})
	}
}
