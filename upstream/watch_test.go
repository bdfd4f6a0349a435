package upstream_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// withAdmin calls f with an admin client for the cluster.
func (w *fixture) withAdmin(f func(*kadm.Client) error) {
	w.t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(seed), kgo.Dialer(w.network.DialContext))
	if err != nil {
		w.t.Fatal(err)
	}
	defer client.Close()
	if err := f(kadm.NewClient(client)); err != nil {
		w.t.Fatal(err)
	}
}

func (w *fixture) createTopic(name string, partitions int32) {
	w.t.Helper()
	w.withAdmin(func(a *kadm.Client) error {
		_, err := a.CreateTopic(w.t.Context(), partitions, 1, nil, name)
		return err
	})
}

func (w *fixture) deleteTopic(name string) {
	w.t.Helper()
	w.withAdmin(func(a *kadm.Client) error { _, err := a.DeleteTopic(w.t.Context(), name); return err })
}

// expectAfter polls once a second, as a group does, and expects want after the given number of seconds.
func (w *fixture) expectAfter(seconds int, poll func() string, want string) {
	w.t.Helper()
	for range seconds {
		poll()
		time.Sleep(time.Second)
	}
	if synctest.Wait(); poll() != want {
		w.t.Errorf("after %d s: got %q, want %q", seconds, poll(), want)
	}
}

func (w *fixture) watching(name string) func() string {
	return func() string {
		_, partitions, certain := w.client.Watch(name)
		return fmt.Sprint(partitions, certain)
	}
}

func (w *fixture) matching(pattern string) func() string {
	return func() string { return fmt.Sprint(w.client.Matching(pattern)) }
}

func TestWatchSeesTopicCreatedExpandedAndDeleted(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1, kfake.AllowAutoTopicCreation())
		w.run()
		orders := w.watching("orders")
		if got := orders(); got != "0 false" {
			t.Errorf("before the first response: got %q", got)
		}
		w.expectAfter(60, orders, "0 true")
		w.createTopic("orders", 2)
		w.expectAfter(2, orders, "2 true")
		first, _, _ := w.client.Watch("orders")
		w.withAdmin(func(a *kadm.Client) error { _, err := a.UpdatePartitions(w.t.Context(), 5, "orders"); return err })
		w.expectAfter(4, orders, "5 true")
		w.deleteTopic("orders")
		w.expectAfter(4, orders, "0 true")
		w.createTopic("orders", 1)
		w.expectAfter(2, orders, "1 true")
		if second, _, _ := w.client.Watch("orders"); second == first || second == [16]byte{} {
			t.Errorf("topic id was %x and is now %x, want a new one", first, second)
		}
	})
}

func TestManyGroupsWatchWithFewRequests(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1, kfake.SeedTopics(2, "orders"))
		w.run()
		for range 600 {
			w.client.Watch("orders")
			w.client.Matching("nothing.*")
			w.client.Matching("nor.*")
			time.Sleep(100 * time.Millisecond)
		}
		count := func() (named, all int) {
			for _, ask := range w.takeRequests() {
				if ask.Topics == nil {
					all++
				} else if len(ask.Topics) > 0 {
					named++
				}
			}
			return named, all
		}
		if named, all := count(); named < 19 || named > 23 || all < 12 || all > 14 {
			t.Errorf("in one minute: %d requests for the topic, %d for all topics", named, all)
		}
		time.Sleep(5 * time.Minute)
		if _, all := count(); all > 0 {
			t.Errorf("all topics were listed %d times although no pattern is in use", all)
		}
		w.expectAfter(1, w.matching("o.*"), "[orders] true")
	})
}

// Groups keep their topics while the metadata is uncertain.
func TestWatchIsUncertainDuringOutage(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1, kfake.SeedTopics(2, "orders"))
		w.run()
		all := func() string {
			return w.watching("orders")() + ", " + w.watching("none")() + ", " + w.matching("o.*")()
		}
		w.expectAfter(2, all, "2 true, 0 true, [orders] true")
		w.kafka.Close()
		w.kafka = nil
		w.expectAfter(21, all, "2 false, 0 false, [orders] false")
		w.expectAfter(180, all, "2 false, 0 false, [orders] false")
		w.startCluster(1, kfake.SeedTopics(3, "orders", "other"))
		w.expectAfter(30, all, "3 true, 0 true, [orders other] true")
	})
}

func TestPatternMatchesWholeNames(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1, kfake.SeedTopics(2, "a", "ab", "ba", "abc"))
		w.run()
		for pattern, want := range map[string]string{
			"a": "[a]", "a|ab": "[a ab]", "a.*?": "[a ab abc]", "b": "[]", "^ab$": "[ab]", "(?i)AB.": "[abc]", "(": "[]",
			"_.*": "[__consumer_offsets]",
		} {
			if _, certain := w.client.Matching(pattern); certain {
				t.Errorf("%s is known at once", pattern)
			}
			w.expectAfter(1, w.matching(pattern), want+" true")
		}
		if got := w.watching("abc")(); got != "2 true" {
			t.Errorf("a topic that has just matched is %q", got)
		}
		if _, _, known := w.client.Topic("ba"); known {
			t.Error("a topic that matches no pattern is cached")
		}
		w.createTopic("ax", 1)
		w.deleteTopic("ab")
		w.expectAfter(6, w.matching("a.*?"), "[a abc ax] true")
	})
}

// fakeMetadata makes the cluster report three brokers in the given racks, and a topic whose partitions have replicas on
// brokers {0, 1}, {1, 2} and {2}.
func (w *fixture) fakeMetadata(id [16]byte, racks ...*string) {
	w.kafka.ControlKey(3, func(req kmsg.Request) (kmsg.Response, error, bool) {
		w.kafka.KeepControl()
		resp := req.ResponseKind().(*kmsg.MetadataResponse)
		for i, rack := range racks {
			resp.Brokers = append(resp.Brokers, kmsg.MetadataResponseBroker{NodeID: int32(i), Host: "127.0.0.1", Port: 9092 + int32(i), Rack: rack})
		}
		if len(req.(*kmsg.MetadataRequest).Topics) > 0 {
			resp.Topics = []kmsg.MetadataResponseTopic{{Topic: new("orders"), TopicID: id, Partitions: []kmsg.MetadataResponseTopicPartition{
				{Partition: 2, Replicas: []int32{2}}, {Partition: 0, Replicas: []int32{0, 1}}, {Partition: 1, Replicas: []int32{1, 2}},
			}}}
		}
		return resp, nil, true
	})
}

func TestPartitionsHaveTheRacksOfTheirReplicas(t *testing.T) {
	for _, c := range []struct {
		brokers []*string
		want    [][]string
	}{
		{[]*string{new("x"), new("x"), new("y")}, [][]string{{"x"}, {"x", "y"}, {"y"}}},
		{[]*string{new("x"), nil, nil}, [][]string{{"x"}, nil, nil}},
		{[]*string{nil, nil, nil}, nil},
	} {
		runFixture(t, nil, []string{seed}, func(w *fixture) {
			w.startCluster(3)
			w.fakeMetadata([16]byte{1}, c.brokers...)
			w.run()
			w.expectAfter(1, w.watching("orders"), "3 true")
			if got := w.client.Racks("orders"); !slices.EqualFunc(got, c.want, slices.Equal) || w.client.Racks("unknown") != nil {
				t.Errorf("the racks are %q, want %q", got, c.want)
			}
		})
	}
}

// Kafka 2.8 with an older inter.broker.protocol.version sends the topic id field but leaves it zero.
func TestZeroTopicIDMeansUpstreamLacksIDs(t *testing.T) {
	for id, want := range map[[16]byte]bool{{}: true, {1}: false} {
		runFixture(t, nil, []string{seed}, func(w *fixture) {
			w.startCluster(1)
			w.fakeMetadata(id, nil)
			w.run()
			if time.Sleep(time.Second); w.client.LacksTopicIDs() {
				t.Error("LacksTopicIDs is true before any topic was described")
			}
			if w.expectAfter(1, w.watching("orders"), "3 true"); w.client.LacksTopicIDs() != want {
				t.Errorf("with id %x: LacksTopicIDs = %v", id, !want)
			}
		})
	}
}
