package tracing

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"go.opentelemetry.io/otel/attribute"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
)

func config(log io.Writer) TracerConfig {
	return TracerConfig{
		Version: "1.2.3", Logger: slog.New(slog.NewTextHandler(log, nil)),
		APIName:   func(key int16) string { return map[int16]string{1: "Fetch", 8: "OffsetCommit", 12: "Heartbeat"}[key] },
		ErrorName: func(code int16) string { return fmt.Sprint("error ", code) },
	}
}

// receive starts a collector and returns its address and the messages that it receives.
func receive(t testing.TB) (string, <-chan []byte) {
	bodies := make(chan []byte, 100)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		select {
		case bodies <- append([]byte(r.URL.Path+" "+r.Header.Get("Key")+"\n"), body...):
		default: // the test is not reading
		}
	}))
	t.Cleanup(server.Close)
	return server.URL, bodies
}

// The collector receives spans with the resource attributes from the environment.
func TestSpansReachACollector(t *testing.T) {
	url, bodies := receive(t)
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", url)
	t.Setenv("OTEL_EXPORTER_OTLP_HEADERS", "key=a%20value")
	t.Setenv("OTEL_SERVICE_NAME", "mine")
	t.Setenv("OTEL_RESOURCE_ATTRIBUTES", "deployment.environment.name=test")
	tracer := NewTracer(config(t.Output()))
	tracer.Open("node-1")
	at := time.Unix(1000, 5)
	root := tracer.StartRoot(SpanRebalance, at, false)
	span := tracer.Request(8, root.Parent(), false, false)
	span.Detail("orders")
	span.Set(
		attribute.Bool("b", true),
		attribute.Int64("i", -1),
		attribute.Float64("f", 1.5),
		attribute.String("s", "text"),
		attribute.StringSlice("l", []string{"x"}),
	)
	span.Event(EventUpstream, at, AttrPartitions.Int(300))
	span.Link(root)
	origin, _ := tracer.ParseOrigin(root.Parent())
	span.LinkTo(RecordLink{Origin: origin, Topic: "orders", Partition: 3, Offset: 41})
	span.SetErrorCode(16)
	span.EndAt(at.Add(time.Hour * 1e6))
	tracer.Close()

	head, body, _ := bytes.Cut(<-bodies, []byte("\n"))
	if string(head) != "/v1/traces a value" {
		t.Errorf("%s", head)
	}
	got := new(tracepb.TracesData) // the same as an ExportTraceServiceRequest
	if err := (proto.UnmarshalOptions{}).Unmarshal(body, got); err != nil {
		t.Fatal(err)
	}
	s := got.ResourceSpans[0].ScopeSpans[0].Spans[0]
	if fmt.Sprintf("%x", s.ParentSpanId) != root.span.SpanContext().SpanID().String() || !bytes.Equal(s.TraceId, s.Links[0].TraceId) ||
		s.Name != "commit orders" || s.EndTimeUnixNano != uint64(at.Add(time.Hour*1e6).UnixNano()) ||
		s.Flags != 0x301 || len(got.ProtoReflect().GetUnknown()) != 0 {
		t.Errorf("%v", s)
	}
	all := strings.Join(strings.Fields(prototext.MarshalOptions{Multiline: false}.Format(got)), " ")
	for _, want := range []string{
		`{key:"service.name" value:{string_value:"mine"}}`, `{key:"service.instance.id" value:{string_value:"node-1"}}`, `{key:"deployment.environment.name" value:{string_value:"test"}}`,
		`{key:"b" value:{bool_value:true}}`, `{key:"i" value:{int_value:-1}}`, `{key:"f" value:{double_value:1.5}}`, `{key:"s" value:{string_value:"text"}}`, `{key:"l" value:{array_value:{values:{string_value:"x"}}}}`,
		`events:{time_unix_nano:1000000000005 name:"upstream asked" attributes:{key:"offset_sidecar.partitions" value:{int_value:300}}}`,
		`{key:"messaging.destination.partition.id" value:{string_value:"3"}}`,
		`{key:"messaging.kafka.offset" value:{int_value:41}}`,
		`{key:"error.type" value:{string_value:"error 16"}}`, `status:{code:STATUS_CODE_ERROR}`, `kind:SPAN_KIND_SERVER`,
	} {
		if !strings.Contains(all, want) {
			t.Errorf("no %s in\n%s", want, all)
		}
	}
}

// Tracing is off by default. An invalid value is logged once with the variable's name and ignored (+). If ignoring it
// would change where or how spans are sent, tracing is disabled instead (!). The SDK reports the variables that
// it reads in its own words (~), or not at all.
func TestEnvironmentConfiguresTracing(t *testing.T) {
	const local = "http://localhost:4318/v1/traces"
	for env, want := range map[string]string{
		"": "", "OTEL_TRACES_EXPORTER=none OTEL_EXPORTER_OTLP_ENDPOINT=http://c:4318": "", "OTEL_SDK_DISABLED=true OTEL_TRACES_EXPORTER=otlp": "",
		"OTEL_TRACES_EXPORTER=otlp":                                                               local,
		"OTEL_TRACES_EXPORTER=otlp OTEL_SDK_DISABLED=1":                                           "+ OTEL_SDK_DISABLED " + local,
		"OTEL_EXPORTER_OTLP_ENDPOINT=https://c:4318/x":                                            "https://c:4318/x/v1/traces",
		"OTEL_EXPORTER_OTLP_TRACES_ENDPOINT=http://c/own OTEL_EXPORTER_OTLP_ENDPOINT=no":          "http://c/own",
		"OTEL_TRACES_EXPORTER=console":                                                            "the console",
		"OTEL_TRACES_EXPORTER=console,otlp":                                                       local + " and the console",
		"OTEL_TRACES_EXPORTER=zipkin":                                                             "+ OTEL_TRACES_EXPORTER ",
		"OTEL_TRACES_EXPORTER=zipkin OTEL_EXPORTER_OTLP_ENDPOINT=http://c":                        "+ OTEL_TRACES_EXPORTER http://c/v1/traces",
		"OTEL_TRACES_EXPORTER=zipkin,otlp":                                                        "+ OTEL_TRACES_EXPORTER " + local,
		"OTEL_EXPORTER_OTLP_ENDPOINT=collector:4318":                                              "! OTEL_EXPORTER_OTLP_ENDPOINT",
		"OTEL_TRACES_EXPORTER=otlp OTEL_EXPORTER_OTLP_PROTOCOL=grpc":                              "http://localhost:4317",
		"OTEL_EXPORTER_OTLP_ENDPOINT=http://c:4317 OTEL_EXPORTER_OTLP_TRACES_PROTOCOL=grpc":       "http://c:4317",
		"OTEL_TRACES_EXPORTER=otlp OTEL_EXPORTER_OTLP_PROTOCOL=http/json":                         local,
		"OTEL_TRACES_EXPORTER=otlp OTEL_EXPORTER_OTLP_PROTOCOL=http/xml":                          "+ OTEL_EXPORTER_OTLP_PROTOCOL " + local,
		"OTEL_TRACES_EXPORTER=otlp OTEL_EXPORTER_OTLP_HEADERS=a=b,secret":                         "! OTEL_EXPORTER_OTLP_HEADERS",
		"OTEL_TRACES_EXPORTER=otlp OTEL_EXPORTER_OTLP_TRACES_COMPRESSION=zstd":                    "~ OTEL_EXPORTER_OTLP_TRACES_COMPRESSION " + local,
		"OTEL_TRACES_EXPORTER=otlp OTEL_EXPORTER_OTLP_TIMEOUT=10s":                                "~ OTEL_EXPORTER_OTLP_TIMEOUT " + local,
		"OTEL_TRACES_EXPORTER=otlp OTEL_EXPORTER_OTLP_CERTIFICATE=spans.go":                       "! OTEL_EXPORTER_OTLP_CERTIFICATE",
		"OTEL_TRACES_EXPORTER=otlp OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE=nowhere":                 "! OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE",
		"OTEL_TRACES_EXPORTER=otlp OTEL_TRACES_SAMPLER=sometimes":                                 "~ sampler " + local,
		"OTEL_TRACES_EXPORTER=otlp OTEL_TRACES_SAMPLER=jaeger_remote OTEL_TRACES_SAMPLER_ARG=a=b": "~ sampler " + local,
		"OTEL_TRACES_EXPORTER=otlp OTEL_TRACES_SAMPLER=traceidratio OTEL_TRACES_SAMPLER_ARG=2":    "~ ratio " + local,
		"OTEL_TRACES_EXPORTER=otlp OTEL_TRACES_SAMPLER=TraceIDRatio OTEL_TRACES_SAMPLER_ARG=0.5":  local,
		"OTEL_TRACES_EXPORTER=otlp OTEL_PROPAGATORS=tracecontxt":                                  "+ OTEL_PROPAGATORS " + local,
		"OTEL_TRACES_EXPORTER=otlp OTEL_BSP_MAX_QUEUE_SIZE=-1":                                    "~ OTEL_BSP_MAX_QUEUE_SIZE " + local,
		"OTEL_TRACES_EXPORTER=otlp OTEL_BSP_SCHEDULE_DELAY=0":                                     "+ OTEL_BSP_SCHEDULE_DELAY " + local,
		"OTEL_TRACES_EXPORTER=otlp OTEL_BSP_MAX_QUEUE_SIZE=9":                                     local,
		"OTEL_TRACES_EXPORTER=otlp OTEL_SPAN_LINK_COUNT_LIMIT=few":                                local,
	} {
		t.Run(env, func(t *testing.T) {
			for v := range strings.FieldsSeq(env) {
				name, value, _ := strings.Cut(v, "=")
				t.Setenv(name, value)
			}
			var log strings.Builder
			LogTo(slog.New(slog.NewTextHandler(&log, nil)))
			defer LogTo(slog.New(slog.DiscardHandler))
			tracer, got := NewTracer(config(&log)), ""
			if tracer != nil {
				for _, exporter := range tracer.exporters {
					exporter.SpanExporter = new(recordingExporter)
				}
				tracer.Open("n")
				if s := tracer.Request(8, nil, false, false); !s.Traced() && !strings.Contains(env, "=0.5") || s.Parent() == nil {
					t.Error("the request is not traced")
				}
				tracer.Close()
				got = tracer.Destination()
			}
			lines := strings.Count(log.String(), "\n")
			if variable, wrong := strings.CutPrefix(want, "! "); wrong {
				if tracer != nil || lines != 1 || !strings.Contains(log.String(), variable+" ") && !strings.Contains(log.String(), variable+":") {
					t.Errorf("%s%v", log.String(), got)
				}
				return
			}
			if rest, ignored := strings.CutPrefix(want, "+ "); ignored {
				var variable string
				if variable, want, _ = strings.Cut(rest, " "); lines != 1 || !strings.Contains(log.String(), "variable="+variable+" ") {
					t.Errorf("%s is not logged exactly once:\n%s", variable, log.String())
				}
			} else if rest, ignored := strings.CutPrefix(want, "~ "); ignored {
				var word string
				if word, want, _ = strings.Cut(rest, " "); lines != 1 || !strings.Contains(log.String(), word) {
					t.Errorf("%s is not logged exactly once:\n%s", word, log.String())
				}
			} else if lines > 0 {
				t.Error(log.String())
			}
			if got != want {
				t.Errorf("%q, not %q", got, want)
			}
		})
	}
}

// The first sidecar's sampling decision applies to all others, including a decision not to sample.
func TestFirstSidecarMakesSamplingDecision(t *testing.T) {
	url, _ := receive(t)
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", url)
	open := func(sampler string) *Tracer {
		t.Setenv("OTEL_TRACES_SAMPLER", sampler)
		tracer := NewTracer(config(t.Output()))
		tracer.Open("n")
		t.Cleanup(tracer.Close)
		return tracer
	}
	always, never := open("always_on"), open("always_off")
	if s := never.Request(8, always.Request(8, nil, false, false).Parent(), false, false); !s.Traced() || !s.Child(SpanAppend, time.Time{}).Traced() {
		t.Error("a request with a sampled parent is not traced")
	}
	if s := always.Request(8, never.Request(8, nil, false, false).Parent(), false, false); s.Traced() {
		t.Error("a request with an unsampled parent is traced")
	}
	if always.Request(12, nil, true, false).Traced() || !never.Request(12, nil, true, true).Traced() {
		t.Error("heartbeats are traced by a ratio of their own, or when forced")
	}
	always.ForceTracing("g", time.Minute)
	always.ForceTracing("old", -time.Minute)
	if !always.IsForced("g") || always.IsForced("old") || len(always.ForcedGroups()) != 1 {
		t.Errorf("%v", always.ForcedGroups())
	}
	t.Setenv("OTEL_PROPAGATORS", "b3,baggage")
	if other := open("always_on"); other.Request(8, nil, false, false).Parent() != nil || !other.Request(8, untracedParent, false, false).Traced() {
		t.Error("OTEL_PROPAGATORS is ignored")
	}
}

func TestNormalJoinHasNoErrorType(t *testing.T) {
	url, _ := receive(t)
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", url)
	tracer := NewTracer(config(t.Output()))
	tracer.Open("n")
	defer tracer.Close()

	for _, code := range []int16{memberIDRequired, rebalanceInProgress} {
		span := tracer.Request(11, nil, false, true)
		span.SetErrorCode(code)
		if got := span.span.(sdktrace.ReadOnlySpan); len(got.Attributes()) != 0 || len(got.Events()) != 1 {
			t.Errorf("code %d gives the attributes %v and the events %v", code, got.Attributes(), got.Events())
		}
	}
}

func TestNilTracerCreatesNoSpans(t *testing.T) {
	var tracer *Tracer
	tracer.Open("n")
	tracer.ForceTracing("g", time.Minute)
	s := tracer.Request(8, nil, false, true)
	s.Set(AttrGroup.String("g"))
	s.Detail("x")
	s.Link(s)
	s.Event("e", time.Time{})
	s.SetErrorCode(1)
	s.End()
	if s != nil || s.Traced() || s.Parent() != nil || s.Child(SpanAppend, time.Time{}) != nil ||
		tracer.StartRoot(SpanRebalance, time.Time{}, true) != nil || tracer.IsForced("g") {
		t.Error("a nil *Tracer traces")
	}
	tracer.Close()
}

// spans.go spells out the semantic convention keys. They must match OpenTelemetry's constants.
func TestAttributesMatchSemanticConventions(t *testing.T) {
	for ours, theirs := range map[attribute.Key]attribute.Key{
		AttrSystem: semconv.MessagingSystemKey, AttrOperation: semconv.MessagingOperationNameKey, AttrOperationType: semconv.MessagingOperationTypeKey,
		AttrGroup: semconv.MessagingConsumerGroupNameKey, AttrClient: semconv.MessagingClientIDKey, AttrTopic: semconv.MessagingDestinationNameKey,
		AttrPartition: semconv.MessagingDestinationPartitionIDKey, AttrOffset: semconv.MessagingKafkaOffsetKey, AttrError: semconv.ErrorTypeKey, AttrClientAddress: semconv.ClientAddressKey,
	} {
		if ours != theirs {
			t.Errorf("%s, not %s", ours, theirs)
		}
	}
	for api, want := range map[string]string{"JoinGroup": "join_group", "InitProducerID": "init_producer_id", "OffsetCommit": "commit"} {
		if got := requestSpan(api); got != want {
			t.Errorf("%s is %s", api, got)
		}
	}
}

// docs/reference/spans.md must explain every span, attribute and event name.
func TestEveryNameIsDocumented(t *testing.T) {
	names, err := os.ReadFile("spans.go")
	page, pageErr := os.ReadFile("../docs/reference/spans.md")
	if err != nil || pageErr != nil {
		t.Fatal(err, pageErr)
	}
	found := regexp.MustCompile(`= (?:spanName\(|attribute\.Key\()?"([^"]+)"`).FindAllSubmatch(names, -1)
	for _, name := range found {
		if word := "`" + string(name[1]) + "`"; !bytes.Contains(page, []byte(word)) {
			t.Errorf("no %s", word)
		}
	}
	if len(found) < 30 {
		t.Errorf("only %d names were found in spans.go", len(found))
	}
}

// The number of traced requests is capped, to protect the collector and the clients.
func TestTracedRequestsAreLimited(t *testing.T) {
	url, _ := receive(t)
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", url)
	for limit, parent := range map[int]string{maxRootSpans: "", maxRequestSpans: "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"} {
		tracer := NewTracer(config(t.Output()))
		tracer.Open("n")
		defer tracer.Close()
		traced, began := 0, time.Now()
		for range 10 * limit {
			if tracer.Request(8, []byte(parent), false, true).Traced() {
				traced++
			}
		}
		if windows := int(time.Since(began)/rateWindow) + 2; traced < limit || traced > windows*limit {
			t.Errorf("%d requests traced in at most %d windows", traced, windows)
		}
	}
}

// Requests that the sampler drops do not count toward the cap.
func TestUnsampledRequestsDoNotCountTowardLimit(t *testing.T) {
	url, _ := receive(t)
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", url)
	t.Setenv("OTEL_TRACES_SAMPLER", "traceidratio")
	t.Setenv("OTEL_TRACES_SAMPLER_ARG", "0.05")
	tracer := NewTracer(config(t.Output()))
	tracer.Open("n")
	defer tracer.Close()
	traced := 0
	for range 100 * maxRootSpans {
		if tracer.Request(8, nil, false, false).Traced() {
			traced++
		}
	}
	if traced < maxRootSpans { // one window's cap, and a fifth of what the ratio selects
		t.Errorf("%d of %d", traced, 100*maxRootSpans)
	}
}

// recordingExporter collects spans for a benchmark.
type recordingExporter struct{ spans []sdktrace.ReadOnlySpan }

func (n *recordingExporter) ExportSpans(_ context.Context, spans []sdktrace.ReadOnlySpan) error {
	n.spans = append(n.spans[:0], spans...)
	return nil
}
func (n *recordingExporter) Shutdown(context.Context) error { return nil }

// BenchmarkSpan measures creating a commit span and encoding it for a collector.
func BenchmarkSpan(b *testing.B) {
	b.Setenv("OTEL_TRACES_EXPORTER", "otlp")
	to := new(recordingExporter)
	tracer := NewTracer(config(io.Discard))
	tracer.exporters[0].SpanExporter = to
	tracer.Open("n")
	defer tracer.Close()
	attributes := make([]Attr, 12)
	for i := range attributes {
		attributes[i] = attribute.String(fmt.Sprint("messaging.attribute.", i), "value")
	}
	b.Run("make", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			s := tracer.StartRoot(SpanRebalance, time.Time{}, true) // request spans are rate-limited
			s.Set(attributes...)
			s.End()
		}
	})
	_ = tracer.exporters[0].queue.ForceFlush(b.Context())
	url, _ := receive(b)
	b.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", url)
	exporters, err := newExporters(environment{slog.New(slog.DiscardHandler)})
	if err != nil {
		b.Fatal(err)
	}
	b.Run("send", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			if err := exporters[0].SpanExporter.ExportSpans(b.Context(), to.spans); err != nil {
				b.Fatal(err)
			}
		}
		b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*len(to.spans)), "ns/span")
	})
}
