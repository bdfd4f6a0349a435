package proxy_test

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/proxy"
	"github.com/offset-sidecar/offset-sidecar/upstream"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Each test in this file passes limits that an application reaches within a month, and then stops or replaces a
// sidecar.

// restart stops a proxy, and starts another with its store.
func restart(t *testing.T, old *testProxy, c proxy.Config) *testProxy {
	old.stop()
	return start(t, c, func(s *testProxy) { s.store = old.store })
}

// Broker 2 left weeks ago, and broker 3 an hour ago. The port of broker 258 is not the one that its id suggests.
func TestPortsSurviveARestartAfterAMonth(t *testing.T) {
	inBubble(t, func(t *testing.T, _ *memnet.Host, c proxy.Config) {
		broker := func(id int32) upstream.Broker { return upstream.Broker{ID: id, Host: "127.0.0.1", Port: 9000 + id} }
		s := start(t, c, func(s *testProxy) { s.brokers.set(broker(2), broker(3), broker(258)) })
		want := s.Addrs()
		delete(want, 2)

		s.brokers.set(broker(3), broker(258))
		time.Sleep(30 * 24 * time.Hour)
		s.brokers.set(broker(258))
		time.Sleep(time.Hour)

		if got := restart(t, s, c).Addrs(); !maps.Equal(got, want) {
			t.Errorf("the brokers are at %v, want %v", got, want)
		}
	})
}

// Clients have named more topics than are stored, and the list of all topics is too long to cache.
func TestRestartDuringAnOutageWithManyTopics(t *testing.T) {
	inOutage(t, func(t *testing.T, o *outage) {
		var names []string
		all := &kmsg.MetadataResponse{Version: 12}
		all.Brokers = []kmsg.MetadataResponseBroker{{NodeID: 1, Host: "127.0.0.1", Port: 9001}}
		for i := range 3000 {
			names = append(names, fmt.Sprintf("%0200d", i))
			all.Topics = append(all.Topics, kmsg.MetadataResponseTopic{Topic: &names[i]})
		}
		inUse := names[len(names)-1]

		c := o.connect()
		for batch := range slices.Chunk(names, 100) {
			c.call(metadataFor(batch...))
		}
		o.broker.handle.Store(new(decodingHandler(func(kmsg.Request) kmsg.Response { return all })))
		c.call(metadataFor())
		synctest.Wait()
		o.broker.kill()
		o.testProxy = restart(t, o.testProxy, o.config)

		c = o.connect()
		if got := c.call(metadataFor(inUse)).(*kmsg.MetadataResponse).Topics[0]; len(got.Partitions) == 0 {
			t.Errorf("the topic in use has no partitions: %+v", got)
		}

		// With a partial list, a pattern subscriber would drop topics.
		c.send(1, metadataFor())
		c.staysSilent(10 * time.Second)
	})
}

// A job has crashed and returned under a new member id so often that the list of departures is full.
func TestStoppingSidecarLeavesOnlyForTheLastOfManyMembers(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		c := bubbleConfig(newBroker(t, 1, echoBody).addr())
		s := start(t, c)
		for i := range 1100 {
			time.Sleep(31 * time.Minute)
			client := dial(t, c.Listen)
			client.call(heartbeat(fmt.Sprint("job", i)))
			_ = client.Close()
			synctest.Wait()
		}
		s.RemoveExited(t.Context())

		var left []string
		for _, r := range s.echo.requests() {
			if leave, ok := r.Body.(*kmsg.LeaveGroupRequest); ok {
				left = append(left, leave.Members[0].MemberID)
			}
		}
		if !slices.Equal(left, []string{"job1099"}) {
			t.Errorf("the sidecar left for %v", left)
		}
	})
}

// Frames of every size class pass one connection, until they have used up the socket budget. The sidecar then restarts
// in the middle of a response, of which the client must get an intact part and then the end of the connection.
func TestRestartInTheMiddleOfALargeResponse(t *testing.T) {
	c := config(newBroker(t, 1, echoBody).addr())
	c.SocketMemory = 256 << 10
	body := bytes.Repeat([]byte("0123456789abcdefg"), 1<<20)

	s := start(t, c)
	for range 2 {
		client := dial(t, s.Addr().String())
		for _, size := range []int{100, 5 << 10, 40 << 10, 70 << 10, 2 << 20, 100} {
			client.sendBytes(frame(2, 0, 1, body[:size]))
			if _, got := client.receive(); !bytes.Equal(got, body[:size]) {
				t.Fatalf("a frame of %d bytes was corrupted", size)
			}
		}

		client.sendBytes(frame(2, 0, 1, body))
		if _, err := io.ReadFull(client, make([]byte, 8)); err != nil {
			t.Fatal(err)
		}
		s = restart(t, s, c)
		if part, err := io.ReadAll(client); isTimeout(err) || !bytes.HasPrefix(body, part) {
			t.Fatalf("the %d bytes were corrupted, or the connection is open: %v", len(part), err)
		}
	}
}

// The request and the response exceed every buffer of a link.
func TestLargeCommitIsCompletedAfterAFailover(t *testing.T) {
	c := startCluster(t, 3)
	old, next, client := c.all[0], c.all[1], c.all[2].client()
	c.lead(old)
	old.untilActive()

	commit, fetch := commitOf(0, 1), fetchOf(0)
	text := strings.Repeat("x", 4096)
	for i := int32(1); i < 100; i++ {
		p := kmsg.OffsetCommitRequestTopicPartition{Partition: i, Offset: 1, Metadata: &text}
		commit.Topics[0].Partitions = append(commit.Topics[0].Partitions, p)
		fetch.Topics[0].Partitions = append(fetch.Topics[0].Partitions, i)
	}

	c.locked(func() { old.log.deaf = true })
	client.send(1, commit)
	untilSame(t, "its first part is replicated", func() []int64 { return c.committed(0) }, 1)
	c.lead(next)
	c.locked(func() { old.log.deaf = false })
	client.committedAs(1, 0)

	last := client.call(fetch).(*kmsg.OffsetFetchResponse).Topics[0].Partitions[99]
	if commits := c.committed(99); last.Offset != 1 || *last.Metadata != text || len(commits) != 1 {
		t.Errorf("fetched offset %d after the commits %v", last.Offset, commits)
	}
}

// The client's permissions have expired from the cache, and were revoked meanwhile.
func TestRevocationSurvivesAFailover(t *testing.T) {
	withACLs(t, func(t *testing.T, s *aclSetup) {
		s.client.login()
		s.commit()
		s.groupCode.Store(int32(kerr.GroupAuthorizationFailed.Code))
		time.Sleep(time.Hour)

		s.echo.set(true, 2)
		if code := s.commit(); code != kerr.GroupAuthorizationFailed.Code {
			t.Errorf("a commit returned %d", code)
		}
	})
}
