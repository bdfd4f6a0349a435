package groups_test

import (
	"net/http"
	"regexp"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/peek"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestPeekRouteServesOnlyTheGroupsPartitions(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		cmdtest.FillTopic(t, kafka.Addrs()[0], "t")
		cmdtest.FillTopic(t, kafka.Addrs()[0], "other")
		_, s := run(t, t.TempDir(), kafka.Addrs(), "--upstream-offsets", "off")
		cmdtest.Commit(t, s.Addr(), "t", 5, "g")
		route := "http://" + s.Status().Admin + "/peek/?"
		var page peek.Page
		cmdtest.GetJSON(t, route+"group=g&topic=t&partition=0", &page)
		if page.Offset != 5 || page.End != 10 || len(page.Records) != 5 || page.Records[0].Offset != 5 {
			t.Errorf("got %+v, want offsets 5 to 9", page)
		}
		for offset, want := range map[string]int64{"8": 8, "2": 5} {
			cmdtest.GetJSON(t, route+"group=g&topic=t&partition=0&offset="+offset, &page)
			if page.Offset != want {
				t.Errorf("the page for offset %s starts at %d, want %d", offset, page.Offset, want)
			}
		}
		for query, want := range map[string]int{
			"group=g&topic=t&partition=0&offset=x": http.StatusBadRequest,
			"group=g&topic=other&partition=0":      http.StatusNotFound,
			"group=h&topic=t&partition=0":          http.StatusNotFound,
			"group=g&topic=t":                      http.StatusBadRequest,
		} {
			resp, err := cmdtest.HTTP(t).Get(route + query)
			if err != nil {
				t.Fatal(err)
			}
			if resp.Body.Close(); resp.StatusCode != want {
				t.Errorf("%s: got %s, want %d", query, resp.Status, want)
			}
		}
	})
}

func TestPeekShowsPausedPartitionsOrElseThoseWithLag(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startCommittingGroup(t)
		g.expect("peek g", exit.OK, "has no lag", "--offset -10")
		g.expect("peek g --topic t:1 --offset -1", exit.OK, `VALUE\n9 .* \(null\)\n\n$`)
		g.expect("pause g --topic t:2 --execute", exit.OK)
		cmdtest.FillTopic(t, g.upstream, "t")
		out := g.expect("peek g --count 4", exit.OK, `t-2 \(paused\): committed offset 10, log end 20`)
		hint := regexp.MustCompile(`Up to 6 more: offset-sidecar groups (.*)`).FindStringSubmatch(out)
		if hint == nil {
			t.Fatal("no command shows the other records")
		}
		g.expect(hint[1], exit.OK, `(?s)VALUE\n14 .*\n19 `)

		cmdtest.Commit(t, g.upstream, "t", 20, "direct")
		cmdtest.AssertLacks(t, g.expect("peek direct --bootstrap "+g.upstream, exit.OK, "t-2: no committed offset"), "t-0")
		g.expect("peek direkt --bootstrap "+g.upstream, exit.Failed, "did you mean direct")
		g.expect("peek g --topic t:9", exit.Failed, "t-9 does not exist")
		g.expect("peek g --topic t:0 --offset 99", exit.Failed, "past the end")
		for _, flags := range []string{"--offset 1", "--topic t --offset x", "--count 0", "--topic t --value-file f"} {
			g.expect("peek g "+flags, exit.Usage)
		}
	})
}

func TestPlanShowsRecordsToSkip(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startCommittingGroup(t)
		g.expect("pause g --execute", exit.OK)
		cmdtest.FillTopic(t, g.upstream, "t")
		out := g.expect("seek g --topic t:1 --to +1 --live", exit.OK, `Records to skip in t-1:\n.*\n10 .*\n\n`)
		cmdtest.AssertLacks(t, out, "warning")
		g.expect("seek g --topic t --to +1 --live", exit.OK, "warning: --to .1 skips records in each of 4 partitions")
		cmdtest.Commit(t, g.sidecar, "t", 5, "stopped")
		g.expect("seek stopped --topic t:0 --to 15", exit.OK, `\n7 .*\nUp to 7 more: .* --offset 8 --count 7`,
			`The last record to skip:\n.*\n14 `)
		cmdtest.AssertLacks(t, g.expect("seek stopped --topic t:0 --to 1", exit.OK), "to skip")
	})
}

func TestPlanDoesNotWaitForRecords(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		cmdtest.FillTopic(t, kafka.Addrs()[0], "t")
		cmdtest.Commit(t, kafka.Addrs()[0], "t", 5, "g")
		kafka.Cluster.ControlKey(int16(kmsg.Fetch), func(kmsg.Request) (kmsg.Response, error, bool) {
			return nil, nil, true
		})
		(&liveGroup{t: t}).expect("seek g --topic t:0 --to 7 --bootstrap "+kafka.Addrs()[0], exit.OK,
			"Cannot show the records to skip in t-0", "1 offset to change")
	})
}

func TestDeletedRecordsAreNeitherLagNorPeeked(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		err := kafka.Cluster.CreateTopic("t", 12, nil)
		producer := cmdtest.Client(t, kafka.Addrs()[0], kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0))
		for p := int32(0); p < 12 && err == nil; p++ {
			err = producer.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Partition: p}).FirstErr()
			if err == nil && p < 11 {
				err = kafka.Cluster.DeleteRecords("t", p, 1)
			}
		}
		if err != nil {
			t.Fatal(err)
		}
		_, s := run(t, t.TempDir(), kafka.Addrs(), "--upstream-offsets", "off", "--lag-every", "100ms")
		cmdtest.Commit(t, s.Addr(), "t", 0, "g")
		g := &liveGroup{t: t, env: []string{"OFFSET_SIDECAR_LISTEN=" + s.Addr(), "OFFSET_SIDECAR_ADMIN=" + s.Status().Admin}}
		cmdtest.AssertLacks(t, g.expect("peek g", exit.OK, "t-11: "), "t-0")
		g.expect("describe g", exit.OK, `t +0 +0 +1 +0 `)
		want := regexp.MustCompile(`(?s) 0\+ .*leaves out partitions without a commit`)
		wait.For(t, "the total is marked", func() bool { return want.MatchString(g.expect("list", exit.OK)) })
	})
}

func TestPeekPrefersPartitionsThatHaveJustStopped(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		cmdtest.FillTopic(t, kafka.Addrs()[0], "t")
		_, s := run(t, t.TempDir(), kafka.Addrs(), "--upstream-offsets", "off", "--lag-every", "1s")
		cmdtest.Commit(t, s.Addr(), "t", 5, "g")
		want := regexp.MustCompile(`(?s)t-1 \(waiting.*Also with lag, for --topic: t:2, t:3`)
		wait.For(t, "the partitions are stuck", func() bool {
			_, out, _ := call(t, nil, "groups", "peek", "g", "--bootstrap", s.Addr(), "--admin", s.Status().Admin)
			return want.MatchString(out)
		})
	})
}
