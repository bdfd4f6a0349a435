package tracing

import (
	"bytes"
	"compress/gzip"
	"io"
	"math"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/offset-sidecar/offset-sidecar/health"
)

func export(to interface{ ExportGroups(func() *health.Groups) }, groups *health.Groups) {
	to.ExportGroups(func() *health.Groups { return groups })
}

// twoGroups returns two groups. The first lags by 60 records in one partition, is caught up in the second, and has no
// commit in the third. The second is empty, and its topic does not exist upstream.
func twoGroups() *health.Groups {
	nan := math.NaN()
	return &health.Groups{
		Took: 12 * time.Millisecond,
		Groups: []health.Group{
			{Name: `a"b` + "\xff", State: "Empty", Node: 2, Topics: []health.GroupTopic{{
				Name: "gone", Committed: 1, Offset: 5, Partitions: []health.GroupPartition{{Owner: -1, Offset: 5, Lag: -1, Seconds: nan}},
			}}},
			{Name: "shop", State: "Stable", ProtocolType: "consumer", Protocol: "range", Members: 2, Commits: 9, Node: 1, Idle: 1, Status: health.StatusRefused, Progress: health.StatusStalled,
				Owners: []health.Member{{ID: "c1-7f", ClientID: "c1", Host: "/10.0.0.7"}, {ID: "c2-80", ClientID: "c2", Host: "/10.0.0.8"}},
				Topics: []health.GroupTopic{{
					Name: "orders", Committed: 2, Offset: 47, LagKnown: true, Lag: 60, LagMax: 60, SecondsMax: 12.5, Members: 1, Assigned: 2, Verdict: health.VerdictFailing,
					Partitions: []health.GroupPartition{
						{Partition: 0, Owner: 0, Offset: 40, Lag: 60, Seconds: 12.5, Verdict: health.VerdictStopped},
						{Partition: 1, Owner: -1, Offset: 7, Lag: 0, Seconds: 0, Verdict: health.VerdictOK},
						{Partition: 2, Owner: 0, Offset: -1, Lag: -1, Seconds: nan},
					},
				}}},
		},
		Logs: []health.TopicLog{{Name: "orders", Count: 3, Partitions: []health.PartitionLog{{Start: 10, End: 100}, {Start: 0, End: 7}, {Start: -1, End: -1}}}},
	}
}

// familyLines holds what each emulated tool exports for twoGroups, including its labels and its use of -1.
var familyLines = map[string]string{
	"": `
offset_sidecar_group_state{group="a\"b�ff",state="Empty"} 1
offset_sidecar_group_state{group="shop",state="Stable"} 1
offset_sidecar_group_members{group="a\"b�ff"} 0
offset_sidecar_group_members{group="shop"} 2
offset_sidecar_group_health{group="shop",status="refused"} 1
offset_sidecar_group_status{group="shop"} 6
offset_sidecar_group_commits_total{group="a\"b�ff"} 0
offset_sidecar_group_commits_total{group="shop"} 9
offset_sidecar_group_offset{group="a\"b�ff",topic="gone",partition="0"} 5
offset_sidecar_group_offset{group="shop",topic="orders",partition="0"} 40
offset_sidecar_group_offset{group="shop",topic="orders",partition="1"} 7
offset_sidecar_group_lag{group="shop",topic="orders",partition="0"} 60
offset_sidecar_group_lag{group="shop",topic="orders",partition="1"} 0
offset_sidecar_group_lag_seconds{group="shop",topic="orders",partition="0"} 12.500
offset_sidecar_group_lag_seconds{group="shop",topic="orders",partition="1"} 0
offset_sidecar_group_lag_sum{group="shop",topic="orders"} 60
offset_sidecar_group_lag_seconds_max{group="shop",topic="orders"} 12.500
offset_sidecar_log_start_offset{topic="orders",partition="0"} 10
offset_sidecar_log_start_offset{topic="orders",partition="1"} 0
offset_sidecar_log_end_offset{topic="orders",partition="0"} 100
offset_sidecar_log_end_offset{topic="orders",partition="1"} 7`,
	otelCollector: `
kafka_consumer_group_members{group="a\"b�ff"} 0
kafka_consumer_group_members{group="shop"} 2
kafka_consumer_group_offset{group="a\"b�ff",topic="gone",partition="0"} 5
kafka_consumer_group_offset{group="shop",topic="orders",partition="0"} 40
kafka_consumer_group_offset{group="shop",topic="orders",partition="1"} 7
kafka_consumer_group_offset{group="shop",topic="orders",partition="2"} -1
kafka_consumer_group_offset_sum{group="a\"b�ff",topic="gone"} 5
kafka_consumer_group_offset_sum{group="shop",topic="orders"} 47
kafka_consumer_group_lag{group="shop",topic="orders",partition="0"} 60
kafka_consumer_group_lag{group="shop",topic="orders",partition="1"} 0
kafka_consumer_group_lag{group="shop",topic="orders",partition="2"} -1
kafka_consumer_group_lag_sum{group="shop",topic="orders"} 60`,
	"kafka_exporter": `
kafka_consumergroup_members{consumergroup="a\"b�ff"} 0
kafka_consumergroup_members{consumergroup="shop"} 2
kafka_consumergroup_current_offset{consumergroup="a\"b�ff",topic="gone",partition="0"} 5
kafka_consumergroup_current_offset{consumergroup="shop",topic="orders",partition="0"} 40
kafka_consumergroup_current_offset{consumergroup="shop",topic="orders",partition="1"} 7
kafka_consumergroup_current_offset{consumergroup="shop",topic="orders",partition="2"} -1
kafka_consumergroup_current_offset_sum{consumergroup="a\"b�ff",topic="gone"} 5
kafka_consumergroup_current_offset_sum{consumergroup="shop",topic="orders"} 47
kafka_consumergroup_lag{consumergroup="shop",topic="orders",partition="0"} 60
kafka_consumergroup_lag{consumergroup="shop",topic="orders",partition="1"} 0
kafka_consumergroup_lag{consumergroup="shop",topic="orders",partition="2"} -1
kafka_consumergroup_lag_sum{consumergroup="shop",topic="orders"} 60
kafka_topic_partitions{topic="orders"} 3
kafka_topic_partition_current_offset{topic="orders",partition="0"} 100
kafka_topic_partition_current_offset{topic="orders",partition="1"} 7
kafka_topic_partition_oldest_offset{topic="orders",partition="0"} 10
kafka_topic_partition_oldest_offset{topic="orders",partition="1"} 0`,
	"kminion": `
kminion_kafka_consumer_group_info{group_id="a\"b�ff",protocol="",protocol_type="",state="Empty",coordinator_id="2"} 0
kminion_kafka_consumer_group_info{group_id="shop",protocol="range",protocol_type="consumer",state="Stable",coordinator_id="1"} 1
kminion_kafka_consumer_group_members{group_id="a\"b�ff"} 0
kminion_kafka_consumer_group_members{group_id="shop"} 2
kminion_kafka_consumer_group_empty_members{group_id="shop"} 1
kminion_kafka_consumer_group_topic_members{group_id="shop",topic_name="orders"} 1
kminion_kafka_consumer_group_topic_assigned_partitions{group_id="shop",topic_name="orders"} 2
kminion_kafka_consumer_group_topic_offset_sum{group_id="a\"b�ff",topic_name="gone"} 5
kminion_kafka_consumer_group_topic_offset_sum{group_id="shop",topic_name="orders"} 47
kminion_kafka_consumer_group_topic_partition_lag{group_id="shop",topic_name="orders",partition_id="0"} 60
kminion_kafka_consumer_group_topic_partition_lag{group_id="shop",topic_name="orders",partition_id="1"} 0
kminion_kafka_consumer_group_topic_lag{group_id="shop",topic_name="orders"} 60
kminion_kafka_consumer_group_offset_commits_total{group_id="a\"b�ff"} 0
kminion_kafka_consumer_group_offset_commits_total{group_id="shop"} 9
kminion_kafka_topic_partition_low_water_mark{topic_name="orders",partition_id="0"} 10
kminion_kafka_topic_partition_low_water_mark{topic_name="orders",partition_id="1"} 0
kminion_kafka_topic_partition_high_water_mark{topic_name="orders",partition_id="0"} 100
kminion_kafka_topic_partition_high_water_mark{topic_name="orders",partition_id="1"} 7`,
	"burrow": `
burrow_kafka_consumer_lag_total{cluster="prod",consumer_group="shop"} 60
burrow_kafka_consumer_status{cluster="prod",consumer_group="shop"} 3
burrow_kafka_consumer_partition_lag{cluster="prod",consumer_group="shop",topic="orders",partition="0"} 60
burrow_kafka_consumer_partition_lag{cluster="prod",consumer_group="shop",topic="orders",partition="1"} 0
burrow_kafka_consumer_current_offset{cluster="prod",consumer_group="a\"b�ff",topic="gone",partition="0"} 5
burrow_kafka_consumer_current_offset{cluster="prod",consumer_group="shop",topic="orders",partition="0"} 40
burrow_kafka_consumer_current_offset{cluster="prod",consumer_group="shop",topic="orders",partition="1"} 7
burrow_kafka_topic_partition_status{cluster="prod",consumer_group="shop",topic="orders",partition="0"} 4
burrow_kafka_topic_partition_status{cluster="prod",consumer_group="shop",topic="orders",partition="1"} 1
burrow_kafka_topic_partition_offset{cluster="prod",topic="orders",partition="0"} 100
burrow_kafka_topic_partition_offset{cluster="prod",topic="orders",partition="1"} 7`,
	"lag_exporter": `
kafka_consumergroup_group_offset{cluster_name="prod",group="a\"b�ff",topic="gone",partition="0",member_host="unknown",consumer_id="unknown",client_id="unknown"} 5
kafka_consumergroup_group_offset{cluster_name="prod",group="shop",topic="orders",partition="0",member_host="/10.0.0.7",consumer_id="c1-7f",client_id="c1"} 40
kafka_consumergroup_group_lag{cluster_name="prod",group="shop",topic="orders",partition="0",member_host="/10.0.0.7",consumer_id="c1-7f",client_id="c1"} 60
kafka_consumergroup_group_lag_seconds{cluster_name="prod",group="shop",topic="orders",partition="0",member_host="/10.0.0.7",consumer_id="c1-7f",client_id="c1"} 12.500
kafka_consumergroup_group_max_lag{cluster_name="prod",group="shop"} 60
kafka_consumergroup_group_max_lag_seconds{cluster_name="prod",group="shop"} 12.500
kafka_consumergroup_group_sum_lag{cluster_name="prod",group="shop"} 60
kafka_consumergroup_group_topic_sum_lag{cluster_name="prod",group="shop",topic="orders"} 60
kafka_partition_latest_offset{cluster_name="prod",topic="orders",partition="0"} 100
kafka_partition_latest_offset{cluster_name="prod",topic="orders",partition="1"} 7
kafka_partition_earliest_offset{cluster_name="prod",topic="orders",partition="0"} 10
kafka_partition_earliest_offset{cluster_name="prod",topic="orders",partition="1"} 0
kafka_consumergroup_poll_time_ms{cluster_name="prod"} 12`,
}

// lines returns the sample lines of text.
func lines(text string) (all []string) {
	for line := range strings.SplitSeq(strings.TrimSpace(text), "\n") {
		if !strings.HasPrefix(line, "#") {
			all = append(all, line)
		}
	}
	return all
}

func TestFamiliesMatchEmulatedTools(t *testing.T) {
	if len(familyLines) != len(Families)+1 {
		t.Errorf("%d families are checked", len(familyLines))
	}
	var own, text bytes.Buffer
	if err := writeGroups(&own, twoGroups(), "prod", nil); err != nil {
		t.Fatal(err)
	}
	always := lines(own.String())
	for family, want := range familyLines {
		text.Reset()
		if err := writeGroups(&text, twoGroups(), "prod", []string{family}); err != nil {
			t.Fatal(err)
		}
		got := lines(text.String())
		if family != "" {
			got = got[len(always):]
		}
		if want := lines(want); !slices.Equal(got, want) {
			t.Errorf("%q:\n%s\n\nnot\n\n%s", family, strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
	}
}

// Group ids are arbitrary bytes and may be empty. Two samples with identical labels would fail the whole scrape.
func TestDistinctGroupIDsGetDistinctSeries(t *testing.T) {
	g := &health.Groups{}
	for _, name := range []string{"", "a", "a\xfe", "a\xff", "a\xff\xfe", "a\uFFFD", "a\uFFFDff", "ä"} {
		g.Groups = append(g.Groups, health.Group{Name: name, Members: 1})
	}
	var text bytes.Buffer
	if err := writeGroups(&text, g, "prod", nil); err != nil {
		t.Fatal(err)
	}
	seen := map[string]bool{}
	for _, line := range lines(text.String()) {
		if strings.HasPrefix(line, "offset_sidecar_group_members{") {
			seen[line] = true
		}
	}
	if !utf8.ValidString(text.String()) || len(seen) != len(g.Groups) ||
		!seen[`offset_sidecar_group_members{group=""} 1`] || !seen[`offset_sidecar_group_members{group="ä"} 1`] {
		t.Errorf("%v", seen)
	}
}

func TestEachGroupSeriesIsNamedOnceAndDescribed(t *testing.T) {
	seen := map[string]bool{}
	for _, s := range groupSeries {
		if seen[s.name] || s.help == "" || strings.ContainsAny(s.help, "\n\\") || s.family != "" && !slices.Contains(Families, s.family) {
			t.Errorf("%+v", s.name)
		}
		seen[s.name] = true
	}
}

// Group metrics follow the other metrics in the same response, whatever the scraper accepts, and appear only while this
// sidecar is active.
func TestOnlyActiveSidecarExportsGroups(t *testing.T) {
	m := new(Metrics)
	telemetry, err := New(Config{Families: []string{kafkaExporter}}, m)
	if err != nil {
		t.Fatal(err)
	}
	defer telemetry.Close()
	export(m, twoGroups())
	scrape := func() string {
		r := httptest.NewRequest("GET", "/metrics", nil)
		r.Header.Set(
			"Accept",
			"application/openmetrics-text;version=1.0.0,application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited;q=0.9,*/*;q=0.1",
		)
		r.Header.Set("Accept-Encoding", "gzip")
		w := httptest.NewRecorder()
		telemetry.ServeHTTP(w, r)
		if kind := w.Header().Get("Content-Type"); !strings.HasPrefix(kind, "text/plain; version=0.0.4") ||
			w.Header().Get("Content-Encoding") != "gzip" {
			t.Errorf("%q", w.Header())
		}
		zipped, err := gzip.NewReader(w.Body)
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(zipped)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	if strings.Contains(scrape(), "shop") {
		t.Error("an inactive sidecar exports groups")
	}
	m.Set(Active, 1)
	text := scrape()
	for _, want := range []string{
		"offset_sidecar_active 1\n",
		"\n# TYPE kafka_consumergroup_lag gauge\nkafka_consumergroup_lag{",
		"process_resident_memory_bytes",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("no %q in\n%s", want, text)
		}
	}
}

// BenchmarkScrape scrapes 10,000 groups with one partition each.
func BenchmarkScrape(b *testing.B) {
	g := &health.Groups{Logs: twoGroups().Logs}
	for range 10000 {
		g.Groups = append(g.Groups, health.Group{Name: "application-of-a-team-1234", State: "Stable", Members: 1, Topics: []health.GroupTopic{{
			Name: "orders", Committed: 1, Offset: 123456, LagKnown: true, Lag: 123, SecondsMax: 1.234, Partitions: []health.GroupPartition{{Offset: 123456, Lag: 123, Seconds: 1.234}},
		}}})
	}
	for name, out := range map[string]func() io.Writer{
		"plain": func() io.Writer { return io.Discard },
		"gzip":  func() io.Writer { w, _ := gzip.NewWriterLevel(io.Discard, gzip.BestSpeed); return w },
	} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if err := writeGroups(out(), g, "prod", []string{kafkaExporter}); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
