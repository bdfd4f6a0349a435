package main

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/tier"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/status"
	"github.com/twmb/franz-go/pkg/kgo"
	common "go.opentelemetry.io/proto/otlp/common/v1"
	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/proto"
)

// collector is an OTLP/HTTP trace collector.
type collector struct {
	mu    sync.Mutex
	spans []*span
}

// span is a span received by the collector.
type span struct {
	*tracepb.Span
	node string // the sidecar that sent it
}

func (s *span) get(attribute string) string {
	return attributeOf(s.Attributes, attribute)
}

func attributeOf(all []*common.KeyValue, key string) string {
	for _, a := range all {
		if a.Key == key {
			if n, isInt := a.Value.Value.(*common.AnyValue_IntValue); isInt {
				return fmt.Sprint(n.IntValue)
			}
			return a.Value.GetStringValue()
		}
	}
	return ""
}

// startCollector starts a collector and points the environment at it.
func startCollector(t *testing.T) *collector {
	t.Helper()
	c := new(collector)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Connection", "close") // an idle connection would stop a fake clock
		body := io.Reader(r.Body)
		if r.Header.Get("Content-Encoding") == "gzip" {
			body, _ = gzip.NewReader(body)
		}
		content, err := io.ReadAll(body)
		request := new(tracepb.TracesData) // wire-compatible with ExportTraceServiceRequest
		if err != nil || r.URL.Path != "/v1/traces" || proto.Unmarshal(content, request) != nil {
			t.Errorf("%s: %d bytes, %v", r.URL, len(content), err)
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		for _, resource := range request.ResourceSpans {
			for _, scope := range resource.ScopeSpans {
				for _, s := range scope.Spans {
					c.spans = append(c.spans, &span{s, attributeOf(resource.Resource.Attributes, "service.instance.id")})
				}
			}
		}
	}))
	t.Cleanup(server.Close)
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", server.URL)
	t.Setenv("OTEL_BSP_SCHEDULE_DELAY", "10")
	return c
}

// find returns the received spans that match.
func (c *collector) find(match func(*span) bool) []*span {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(c.spans), func(s *span) bool { return !match(s) })
}

// await waits for at least n matching spans.
func (c *collector) await(t *testing.T, what string, n int, match func(*span) bool) (found []*span) {
	t.Helper()
	err := wait.Until(func() error {
		if found = c.find(match); len(found) < n {
			return fmt.Errorf("%d of %d spans: %s", len(found), n, what)
		}
		return nil
	})
	if err != nil {
		for _, s := range c.find(func(*span) bool { return true }) {
			t.Logf("%x %x in %x: %s at %s %v", s.TraceId[:4], s.SpanId, s.ParentSpanId, s.Name, status.ShortID(s.node), s.Attributes)
		}
		t.Fatal(err)
	}
	return found
}

func (c *collector) children(t *testing.T, of *span, name string, n int) []*span {
	t.Helper()
	return c.await(t, name+" in "+of.Name, n, func(s *span) bool { return bytes.Equal(s.ParentSpanId, of.SpanId) && s.Name == name })
}

// One trace shows where a commit spends its time, from the client's sidecar to every replica's disk.
func TestACommitIsOneTraceAcrossSidecars(t *testing.T) {
	c := startCollector(t)
	kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
	all := program.RunVoters(t, kafka.Addrs())
	cmdtest.Produce(t, all[1].Addr(), "numbers", 0, 1)
	cmdtest.CommitAndFetch(t, all[1].Addr(), "readers", "numbers", 1)

	root := c.await(t, "the client's commit", 1, func(s *span) bool { return s.Name == "commit numbers" && len(s.ParentSpanId) == 0 })[0]
	forward := c.children(t, root, "forward", 1)[0]
	active := c.children(t, forward, "commit numbers", 1)[0]
	entry := c.children(t, active, "raft append", 1)[0]
	writes := c.children(t, entry, "store write", 3)
	copies := c.children(t, entry, "replicate", 2)

	if root.node != all[1].Status().NodeID || forward.node != root.node || active.node != all[0].Status().NodeID || entry.node != active.node {
		t.Errorf("at %s, %s, %s, %s", root.node, forward.node, active.node, entry.node)
	}
	nodes := map[string]bool{}
	for _, w := range writes {
		nodes[w.node] = true
	}
	if len(nodes) != 3 {
		t.Errorf("written at %v", nodes)
	}
	for _, s := range []*span{root, forward, active, entry, writes[0], copies[0]} {
		if !bytes.Equal(s.TraceId, root.TraceId) {
			t.Errorf("%s belongs to another trace", s.Name)
		}
	}
	if root.Kind != tracepb.Span_SPAN_KIND_SERVER || forward.Kind != tracepb.Span_SPAN_KIND_CLIENT ||
		copies[0].Kind != tracepb.Span_SPAN_KIND_CLIENT {
		t.Errorf("%v %v %v", root.Kind, forward.Kind, copies[0].Kind)
	}
	for _, s := range []*span{root, active} {
		for attribute, want := range map[string]string{
			"messaging.system": "kafka", "messaging.operation.name": "commit", "messaging.operation.type": "settle",
			"messaging.destination.name": "numbers", "messaging.destination.partition.id": "0", "messaging.kafka.offset": "0",
			"messaging.consumer.group.name": "readers", "messaging.client.id": "kgo", "client.address": "127.0.0.1",
			"offset_sidecar.partitions": "1", "offset_sidecar.committed_offset": "1",
		} {
			if got := s.get(attribute); got != want {
				t.Errorf("%s is %q, want %q", attribute, got, want)
			}
		}
	}
	if root.get("offset_sidecar.role") != "forwarder" || active.get("offset_sidecar.role") != "active" {
		t.Errorf("%s, %s", root.get("offset_sidecar.role"), active.get("offset_sidecar.role"))
	}
	if forward.get("offset_sidecar.peer") != all[0].Status().NodeID || entry.get("offset_sidecar.raft.index") == "" {
		t.Errorf("%v\n%v", forward.Attributes, entry.Attributes)
	}
	c.await(t, "the client's offset fetch", 2, func(s *span) bool { return s.Name == "fetch_offsets" })
	if data := c.find(func(s *span) bool { return s.Name == "produce" || s.Name == "metadata" }); len(data) != 0 {
		t.Errorf("got %d spans for produce and fetch requests, want none", len(data))
	}
}

// A traced producer puts its trace context in the records. The span of the commit that covers them links to it.
func TestACommitIsLinkedToTheTracesOfItsRecords(t *testing.T) {
	c := startCollector(t)
	kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
	_, s := run(t, t.TempDir(), kafka.Addrs(), "--trace-record-links", "--trace-data-ratio", "1")
	client := cmdtest.Client(t, s.Addr(), kgo.ProducerBatchCompression(kgo.SnappyCompression()))
	for i := range 3 {
		header := kgo.RecordHeader{Key: "traceparent", Value: fmt.Appendf(nil, "00-%032x-%016x-01", i+1, i+1)}
		record := &kgo.Record{Topic: "orders", Value: []byte("order"), Headers: []kgo.RecordHeader{header}}
		if err := client.ProduceSync(context.Background(), record).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	client.Close()
	cmdtest.Consume(t, s.Addr(), "orders", "billing", 3)
	commit := c.await(t, "the commit", 1, func(s *span) bool { return s.Name == "commit orders" })[0]
	traces := map[string]bool{}
	for _, l := range commit.Links {
		traces[fmt.Sprintf("%x", l.TraceId)] = true
	}
	if len(traces) != 3 || !traces[fmt.Sprintf("%032x", 3)] {
		t.Errorf("linked to %v", traces)
	}
	c.await(t, "a fetch", 1, func(s *span) bool { return s.Name == "fetch" })
}

func TestTransactionalCommitInABacklogIsLinked(t *testing.T) {
	c := startCollector(t)
	s := start(t, nil, ephemeral("dev", "--trace-record-links", "--trace-data-ratio", "1")...).Sidecar(t)
	cmdtest.Produce(t, s.Addr(), "orders", 0, 1)
	cmdtest.CommitAndFetch(t, s.Addr(), "other", "orders", 1) // the sidecar now knows the topic's id
	var records []*kgo.Record
	for i := range 8000 {
		header := kgo.RecordHeader{Key: "traceparent", Value: fmt.Appendf(nil, "00-%032x-%016x-01", i+1, i+1)}
		records = append(records, &kgo.Record{Topic: "orders", Key: fmt.Append(nil, i), Headers: []kgo.RecordHeader{header}})
	}
	if err := cmdtest.Client(t, s.Addr(), kgo.ProducerLinger(100*time.Millisecond)).ProduceSync(t.Context(), records...).FirstErr(); err != nil {
		t.Fatal(err)
	}
	session, err := kgo.NewGroupTransactSession(kgo.SeedBrokers(s.Addr()), kgo.TransactionalID("copier"),
		kgo.ConsumerGroup("copier"), kgo.ConsumeTopics("orders"))
	if err != nil {
		t.Fatal(err)
	}
	defer session.Close()
	wait.NoError(t, func() error {
		err := errors.Join(session.PollRecords(t.Context(), 5).Err(), session.Begin())
		if committed, endErr := session.End(t.Context(), kgo.TryCommit); !committed {
			return fmt.Errorf("not committed: %v, %v", err, endErr)
		}
		return nil
	})
	for name, kind := range map[string]string{"produce": "send", "fetch": "receive", "txn_offset_commit": "settle"} {
		c.await(t, name, 1, func(s *span) bool {
			return s.Name == name && s.get("messaging.operation.type") == kind &&
				s.get("messaging.destination.name") == "orders" && (len(s.Links) > 0) == (kind == "settle")
		})
	}
}

func TestTraceRaisesTheRatioOfOneGroup(t *testing.T) {
	c := startCollector(t)
	t.Setenv("OTEL_TRACES_SAMPLER", "parentbased_always_off")
	kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
	all := program.RunVoters(t, kafka.Addrs())
	cmdtest.Produce(t, all[0].Addr(), "numbers", 0, 1)
	code, stdout, stderr := call(t, nil, "trace", "--admin", all[1].Status().Admin, "orders", "60s")
	if code != 0 || !strings.Contains(stdout, "every request of group orders until ") ||
		!strings.Contains(stdout, "on this sidecar, the active sidecar "+status.ShortID(all[0].Status().NodeID)) {
		t.Fatalf("%d %s%s", code, stdout, stderr)
	}
	// This works whichever sidecar the group's clients use.
	for _, s := range all {
		node := s.Status().NodeID
		wait.For(t, "every sidecar traces the group", func() bool {
			cmdtest.CommitAndFetch(t, s.Addr(), "orders", "numbers", 1)
			return len(c.find(func(s *span) bool { return s.Name == "commit numbers" && len(s.ParentSpanId) == 0 && s.node == node })) > 0
		})
	}
	cmdtest.Produce(t, all[0].Addr(), "letters", 0, 1)
	for _, s := range all {
		cmdtest.CommitAndFetch(t, s.Addr(), "others", "letters", 1)
		cmdtest.CommitAndFetch(t, s.Addr(), "orders", "letters", 1)
	}
	roots := c.await(t, "commits of orders", 3, func(s *span) bool { return s.Name == "commit letters" && len(s.ParentSpanId) == 0 })
	for _, s := range roots {
		if s.get("messaging.consumer.group.name") != "orders" {
			t.Errorf("%v", s.Attributes)
		}
	}
}

// An unreachable or invalid collector is logged once and does not affect clients.
func TestFailingCollectorIsLoggedOnce(t *testing.T) {
	broken := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusTeapot)
		_, _ = w.Write([]byte("\x00garbage"))
	}))
	defer broken.Close()
	t.Setenv("OTEL_BSP_SCHEDULE_DELAY", "1")
	t.Setenv("OTEL_BSP_EXPORT_TIMEOUT", tier.Size("500", "500", "30000")) // the retries take 7 s
	for name, endpoint := range map[string]string{"down": "http://127.0.0.1:1", "garbage": broken.URL} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint)
			t.Setenv("OTEL_EXPORTER_OTLP_TIMEOUT", "100")
			kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
			i, s := run(t, t.TempDir(), kafka.Addrs())
			cmdtest.Produce(t, s.Addr(), "t", 0, 1)
			timesLogged := func() int { return strings.Count(i.Stderr.String(), "trace export failed") }
			for offset := int64(1); timesLogged() == 0 || offset < 20; offset++ {
				cmdtest.CommitAndFetch(t, s.Addr(), "g", "t", offset)
			}
			i.Stop(t)
			if timesLogged() != 1 || !strings.Contains(i.Stderr.String(), endpoint) {
				t.Errorf("logged %d times, want once\n%s", timesLogged(), i.Stderr.String())
			}
		})
	}
}

// A rebalance has its own trace, which records the cause and links to the members' requests.
func TestARebalanceIsASpanLinkedToItsMembers(t *testing.T) {
	c := startCollector(t)
	kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
	i, s := run(t, t.TempDir(), kafka.Addrs())
	cmdtest.Produce(t, s.Addr(), "orders", 0, 1)
	cmdtest.Consume(t, s.Addr(), "orders", "billing", 1)
	r := c.await(t, "the first generation", 1, func(s *span) bool { return s.Name == "rebalance" && s.get("offset_sidecar.outcome") == "assigned" })[0]
	for attribute, want := range map[string]string{
		"messaging.consumer.group.name": "billing", "offset_sidecar.generation": "1", "offset_sidecar.members": "1",
		"offset_sidecar.cause": "joined", "offset_sidecar.assignor": "cooperative-sticky",
	} {
		if got := r.get(attribute); got != want {
			t.Errorf("%s is %q, want %q", attribute, got, want)
		}
	}
	var events []string
	for _, e := range r.Events {
		events = append(events, e.Name)
	}
	if got := strings.Join(events, ", "); got != "joined, all joined" || r.EndTimeUnixNano < r.StartTimeUnixNano {
		t.Errorf("%s", got)
	}
	linked := func(name string) bool {
		return len(c.find(func(s *span) bool {
			return s.Name == name && slices.ContainsFunc(r.Links, func(l *tracepb.Span_Link) bool { return bytes.Equal(l.SpanId, s.SpanId) })
		})) > 0
	}
	wait.For(t, "the members' requests", func() bool { return linked("join_group") && linked("sync_group") })
	if line := fmt.Sprintf(`"trace_id":"%x","span_id":"%x"`, r.TraceId, r.SpanId); !strings.Contains(i.Stderr.String(), line) {
		t.Errorf("no %s in\n%s", line, i.Stderr.String())
	}
}

func TestChangeIsLoggedAndTracedWhateverTheSampler(t *testing.T) {
	spans := startCollector(t)
	t.Setenv("OTEL_TRACES_SAMPLER", "always_off")
	t.Setenv("SUDO_USER", "oncall")
	broker := cmdtest.Kafka(t, "", devkafka.DataLimit).Addrs()
	cmdtest.FillTopic(t, broker[0], "t")
	process, s := run(t, t.TempDir(), broker, "--upstream-offsets", "off")

	seek := "groups seek g --topic t --to 1 --reason replay --execute --bootstrap " + s.Addr()
	if code, out, stderr := call(t, nil, strings.Fields(seek)...); code != exit.OK {
		t.Fatalf("%s: exit code %d, want 0\n%s%s", seek, code, out, stderr)
	}
	span := spans.await(t, "the change", 1, func(s *span) bool { return s.Name == "group change" })[0]
	for key, want := range map[string]string{
		"messaging.consumer.group.name": "g", "offset_sidecar.action": "reset",
		"user.name": "oncall", "offset_sidecar.reason": "replay",
	} {
		if got := span.get(key); got != want {
			t.Errorf("the span's %s is %q, want %q", key, got, want)
		}
	}
	if log := process.Stderr.String(); !strings.Contains(log, `"user":"oncall","reason":"replay"`) {
		t.Errorf("the log lacks the user and the reason:\n%s", log)
	}
}
