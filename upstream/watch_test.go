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

// changes lets an admin change topics.
func (w *world) changes(f func(*kadm.Client) error) {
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

func (w *world) creates(name string, partitions int32) {
	w.t.Helper()
	w.changes(func(a *kadm.Client) error {
		_, err := a.CreateTopic(w.t.Context(), partitions, 1, nil, name)
		return err
	})
}

func (w *world) deletes(name string) {
	w.t.Helper()
	w.changes(func(a *kadm.Client) error { _, err := a.DeleteTopic(w.t.Context(), name); return err })
}

// sees looks as a group does, once a second, and must see that after so many.
func (w *world) sees(seconds int, look func() string, want string) {
	w.t.Helper()
	for range seconds {
		look()
		time.Sleep(time.Second)
	}
	if synctest.Wait(); look() != want {
		w.t.Errorf("after %d s it is %q, want %q", seconds, look(), want)
	}
}

func (w *world) watching(name string) func() string {
	return func() string {
		_, partitions, certain := w.client.Watch(name)
		return fmt.Sprint(partitions, certain)
	}
}

func (w *world) matching(pattern string) func() string {
	return func() string { return fmt.Sprint(w.client.Matching(pattern)) }
}

func TestAWatchedTopicComesGrowsAndGoes(t *testing.T) {
	bubble(t, nil, []string{seed}, func(w *world) {
		w.with(1, kfake.AllowAutoTopicCreation())
		w.run()
		orders := w.watching("orders")
		if got := orders(); got != "0 false" {
			t.Errorf("before any answer it is %q", got)
		}
		w.sees(60, orders, "0 true")
		w.creates("orders", 2)
		w.sees(2, orders, "2 true")
		first, _, _ := w.client.Watch("orders")
		w.changes(func(a *kadm.Client) error { _, err := a.UpdatePartitions(w.t.Context(), 5, "orders"); return err })
		w.sees(4, orders, "5 true")
		w.deletes("orders")
		w.sees(4, orders, "0 true")
		w.creates("orders", 1)
		w.sees(2, orders, "1 true")
		if second, _, _ := w.client.Watch("orders"); second == first || second == [16]byte{} {
			t.Errorf("its id was %x, and is %x", first, second)
		}
	})
}

func TestManyGroupsWatchWithFewRequests(t *testing.T) {
	bubble(t, nil, []string{seed}, func(w *world) {
		w.with(1, kfake.SeedTopics(2, "orders"))
		w.run()
		for range 600 {
			w.client.Watch("orders")
			w.client.Matching("nothing.*")
			w.client.Matching("nor.*")
			time.Sleep(100 * time.Millisecond)
		}
		count := func() (named, all int) {
			for _, ask := range w.asked() {
				if ask.Topics == nil {
					all++
				} else if len(ask.Topics) > 0 {
					named++
				}
			}
			return named, all
		}
		if named, all := count(); named < 19 || named > 23 || all < 12 || all > 14 {
			t.Errorf("in a minute it was asked %d times for the topic, and %d times for all", named, all)
		}
		time.Sleep(5 * time.Minute)
		if _, all := count(); all > 0 {
			t.Errorf("all topics were listed %d times for nobody", all)
		}
		w.sees(1, w.matching("o.*"), "[orders] true")
	})
}

// Groups then keep their topics.
func TestWithoutTheUpstreamNothingIsCertain(t *testing.T) {
	bubble(t, nil, []string{seed}, func(w *world) {
		w.with(1, kfake.SeedTopics(2, "orders"))
		w.run()
		all := func() string {
			return w.watching("orders")() + ", " + w.watching("none")() + ", " + w.matching("o.*")()
		}
		w.sees(2, all, "2 true, 0 true, [orders] true")
		w.kafka.Close()
		w.kafka = nil
		w.sees(21, all, "2 false, 0 false, [orders] false")
		w.sees(180, all, "2 false, 0 false, [orders] false")
		w.with(1, kfake.SeedTopics(3, "orders", "other"))
		w.sees(30, all, "3 true, 0 true, [orders other] true")
	})
}

func TestAPatternMatchesWholeNames(t *testing.T) {
	bubble(t, nil, []string{seed}, func(w *world) {
		w.with(1, kfake.SeedTopics(2, "a", "ab", "ba", "abc"))
		w.run()
		for pattern, want := range map[string]string{
			"a": "[a]", "a|ab": "[a ab]", "a.*?": "[a ab abc]", "b": "[]", "^ab$": "[ab]", "(?i)AB.": "[abc]", "(": "[]",
			"_.*": "[__consumer_offsets]",
		} {
			if _, certain := w.client.Matching(pattern); certain {
				t.Errorf("%s is known at once", pattern)
			}
			w.sees(1, w.matching(pattern), want+" true")
		}
		if got := w.watching("abc")(); got != "2 true" {
			t.Errorf("a topic that has just matched is %q", got)
		}
		if _, _, known := w.client.Topic("ba"); known {
			t.Error("a topic is kept that no pattern matches")
		}
		w.creates("ax", 1)
		w.deletes("ab")
		w.sees(6, w.matching("a.*?"), "[a abc ax] true")
	})
}

// describes makes the cluster answer with three brokers in these racks, and a topic with replicas on 0 and 1, on 1 and 2, and on 2.
func (w *world) describes(id [16]byte, racks ...*string) {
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
		bubble(t, nil, []string{seed}, func(w *world) {
			w.with(3)
			w.describes([16]byte{1}, c.brokers...)
			w.run()
			w.sees(1, w.watching("orders"), "3 true")
			if got := w.client.Racks("orders"); !slices.EqualFunc(got, c.want, slices.Equal) || w.client.Racks("unknown") != nil {
				t.Errorf("the racks are %q, want %q", got, c.want)
			}
		})
	}
}

// Kafka 2.8 with an older inter.broker.protocol.version has the field, and leaves it empty.
func TestATopicWithoutAnIDShowsThatTheUpstreamLacksThem(t *testing.T) {
	for id, want := range map[[16]byte]bool{{}: true, {1}: false} {
		bubble(t, nil, []string{seed}, func(w *world) {
			w.with(1)
			w.describes(id, nil)
			w.run()
			if time.Sleep(time.Second); w.client.LacksTopicIDs() {
				t.Error("it lacks them before it has described a topic")
			}
			if w.sees(1, w.watching("orders"), "3 true"); w.client.LacksTopicIDs() != want {
				t.Errorf("with the id %x it lacks them: %v", id, !want)
			}
		})
	}
}
