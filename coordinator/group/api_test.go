package group

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// versions holds the range of supported versions for each API key.
var versions = map[int16][2]int16{8: {2, 10}, 9: {1, 10}, 11: {0, 9}, 12: {0, 4}, 13: {0, 5}, 14: {0, 5}, 15: {0, 6}, 16: {0, 5}, 42: {0, 2}, 47: {0, 0}}

// Every version of every API gets a response in that version, both for a top-level error and for a request with no
// fields set. The latter shows that nullable fields are never dereferenced.
func TestEveryVersionGetsAResponse(t *testing.T) {
	for key, span := range versions {
		for v := span[0]; v <= span[1]; v++ {
			req := kmsg.RequestForKey(key)
			req.SetVersion(v)
			if resp := api.ErrorResponse(req, 15); resp.GetVersion() != v || resp.Key() != key {
				t.Errorf("%s v%d: %T v%d", kmsg.NameForKey(key), v, resp, resp.GetVersion())
			}
			w := newWorld(t, scriptConfig())
			e := w.step("c1", fmt.Sprint(key), req, 0)
			if len(e.Replies) != 1 || e.Replies[0].Response.GetVersion() != v {
				t.Errorf("%s v%d: %+v", kmsg.NameForKey(key), v, e.Replies)
				continue
			}
			body := e.Replies[0].Response.AppendTo(nil)
			if err := req.ResponseKind().ReadFrom(body); err != nil {
				t.Errorf("%s v%d: %v", kmsg.NameForKey(key), v, err)
			}
		}
	}
}

func TestErrorResponsesMatchTheirAPIVersion(t *testing.T) {
	topics := topicTable{}
	for text, want := range map[string]string{
		"join v9 member=m":                       "COORDINATOR_NOT_AVAILABLE member=",
		"sync v5 type=consumer protocol=range":   "COORDINATOR_NOT_AVAILABLE",
		"heartbeat v4":                           "COORDINATOR_NOT_AVAILABLE",
		"leave v5 members=a,b":                   "COORDINATOR_NOT_AVAILABLE",
		"commit v9 offsets=orders/0:1,audit/1:2": "orders/0 COORDINATOR_NOT_AVAILABLE, audit/1 COORDINATOR_NOT_AVAILABLE",
		"fetch v1 topics=orders/0+1":             "NONE {orders/0 -1@-1 COORDINATOR_NOT_AVAILABLE, orders/1 -1@-1 COORDINATOR_NOT_AVAILABLE}",
		"fetch v2 topics=orders/0":               "COORDINATOR_NOT_AVAILABLE {orders/0 -1@-1 COORDINATOR_NOT_AVAILABLE}",
		"fetch v4 topics=orders/0+1":             "COORDINATOR_NOT_AVAILABLE {}",
		"fetch v8 topics=orders/0+1 and=h":       "g COORDINATOR_NOT_AVAILABLE {} h COORDINATOR_NOT_AVAILABLE {}",
		"offsetdelete v0 topics=orders/0":        "COORDINATOR_NOT_AVAILABLE",
		"list v5":                                "COORDINATOR_NOT_AVAILABLE",
		"describe v6 groups=g,h":                 `g COORDINATOR_NOT_AVAILABLE  type="" protocol=""; h COORDINATOR_NOT_AVAILABLE  type="" protocol=""`,
		"delete v2 groups=g,h":                   "g COORDINATOR_NOT_AVAILABLE, h COORDINATOR_NOT_AVAILABLE",
	} {
		if got := showResponse(api.ErrorResponse(parseRequest(t, topics, text), 15)); got != want {
			t.Errorf("%s: %s", text, got)
		}
	}
}

// As in Kafka's OffsetCommitResponse.Builder, an unknown topic has one entry, a known one none.
func TestTopicsWithoutPartitionsInACommit(t *testing.T) {
	w := newWorld(t, scriptConfig())
	req := commitOf("g", "orders", 0)
	req.Topics[0].Partitions = slices.Repeat(req.Topics[0].Partitions, 3)
	for empty, want := range map[string]int{"nope": 2, "payments": 1} {
		with := *req
		with.Topics = append([]kmsg.OffsetCommitRequestTopic{{Topic: empty}, {Topic: empty}}, req.Topics...)
		e := w.step("c1", "commit", &with, 0)
		if got := e.Replies[0].Response.(*kmsg.OffsetCommitResponse).Topics; len(got) != want {
			t.Errorf("%s: %+v", empty, got)
		}
	}
}

func TestUnknownTopicsListsTopicsToLookUp(t *testing.T) {
	topics := topicTable{}
	topics.add("orders", 3, 1)
	missing := topicTable{}
	missing.add("lost", 1, 1)
	missing.add("orders", 3, 1)
	w := newWorld(t, scriptConfig())
	w.topics.add("lost", 1, 1)
	w.step("c1", "commit", parseRequest(t, w.topics, "commit v9 offsets=orders/0:5,lost/0:6"), 0)
	for text, want := range map[string]string{
		"fetch v10 topics=null":                           "[lost]",
		"fetch v9 topics=null":                            "[lost]",
		"fetch v5 topics=null":                            "[lost]",
		"fetch v5 topics=lost/0,orders/9,nope/0":          "[lost]",
		"fetch v9 topics=lost/0,orders/9":                 "[lost]",
		"commit v9 offsets=orders/2:1,orders/0:1":         "[]",
		"commit v9 offsets=orders/3:1,nope/0:1,nope/1:1":  "[orders nope]",
		"commit v10 offsets=orders/3:1,lost/0:1,lost/1:1": "[orders] lost",
		"fetch v9 topics=nope/0":                          "[]",
		"fetch v10 topics=lost/0,orders/9,unheard/0":      "[] lost",
		"offsetdelete v0 topics=orders/2,orders/3,nope/0": "[orders nope]",
		"commit v9 offsets=rep(x,250)/0:1":                "[]",
		"join v9":                                         "[lost orders]",
		"join v9 member=m1":                               "[]",
	} {
		names, ids, _ := w.state.UnknownTopics(parseRequest(t, missing, text), Client{}, topics)
		got := fmt.Sprint(names)
		for _, id := range ids {
			got += " " + nameOf("", id)[len("id:"):]
		}
		if got != want {
			t.Errorf("%s: %s, want %s", text, got, want)
		}
	}
}

// While the upstream cluster is unavailable, topic ids are resolved from the group's own commits.
func TestStoredTopicIDsResolveWhileUpstreamIsDown(t *testing.T) {
	w := newWorld(t, scriptConfig())
	all := w.topics
	w.step("c1", "commit", parseRequest(t, all, "commit v9 offsets=orders/0:5"), 0)
	w.topics, w.upstreamDown = topicTable{}, true
	e := w.step("c1", "all", parseRequest(t, all, "fetch v10 topics=null"), 0)
	if got := showResponse(e.Replies[0].Response); got != "g NONE {id:orders/0 5@-1}" { // the topic would be omitted without its id
		t.Errorf("all offsets: %s", got)
	}
	for text, want := range map[string]string{
		"fetch v10 topics=orders/0":         "g NONE {id:orders/0 5@-1}",
		"fetch v10 topics=orders/0,audit/0": "g COORDINATOR_LOAD_IN_PROGRESS {}",
		"commit v10 offsets=orders/1:6":     "id:orders/1 NONE",
		"commit v10 offsets=audit/0:6":      "id:audit/0 COORDINATOR_LOAD_IN_PROGRESS",
		"offsetdelete v0 topics=orders/2":   "NONE, orders/2 NONE",
	} {
		e := w.step("c1", text, parseRequest(t, all, text), 0)
		if got := showResponse(e.Replies[0].Response); got != want {
			t.Errorf("%s: %s", text, got)
		}
	}
}

// A session record covers 64 ordinals, because older requests have already completed.
func TestSessionsRememberSixtyFourOrdinals(t *testing.T) {
	var v sessionState
	for _, n := range []uint64{1, 2, 5, 64} {
		v = v.with(n)
	}
	if !v.has(1) || !v.has(2) || v.has(3) || !v.has(5) || !v.has(64) || v.has(65) || v.has(0) {
		t.Errorf("%+v", v)
	}
	v = v.with(65).with(3)
	if v.has(1) || !v.has(2) || !v.has(3) || v.has(4) || !v.has(65) {
		t.Errorf("%+v", v)
	}
	if v = v.with(1000); v.has(65) || !v.has(1000) || v.doneMask != 1 {
		t.Errorf("%+v", v)
	}
	if before := v; v.with(2) != before {
		t.Error("an ordinal that is too old changed the session")
	}
}

// A sweep runs in batches, each due immediately, so that requests are served in between.
func TestSweepYieldsBetweenBatches(t *testing.T) {
	cfg := scriptConfig()
	cfg.OffsetsRetention = time.Hour
	w := newWorld(t, cfg)
	now := w.now
	for i := range 3 * maxSweepRecords {
		w.state.Step(now, Input{Call: 1, Request: commitOf(fmt.Sprint("g", i), "orders", 0), Topics: w.topics})
	}
	now = now.Add(2 * time.Hour)
	var sizes []int
	for w.state.Deadline().Compare(now) <= 0 {
		sizes = append(sizes, len(w.state.Tick(now).Records))
	}
	if want := slices.Repeat([]int{maxSweepRecords}, 6); !slices.Equal(sizes, want) { // one tombstone per offset and one per group
		t.Errorf("tombstone batch sizes are %v, want %v", sizes, want)
	}
	if len(w.state.groups) > 0 {
		t.Errorf("%d groups are left", len(w.state.groups))
	}
}
