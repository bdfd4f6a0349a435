package groups_test

import (
	"fmt"
	"regexp"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// numberedLog describes records whose numbers show in their timestamps and values, unless it says otherwise.
type numberedLog struct {
	from, to      int
	hasSameValues bool
	hasOwnTimes   bool // as with LogAppendTime
}

// start returns the address of a new cluster that has the records in t-0, from offset 0 on.
func (l numberedLog) start(t *testing.T, epoch time.Time) string {
	t.Helper()
	var records []*kgo.Record
	for n := l.from; n < l.to; n++ {
		r := &kgo.Record{Topic: "t", Value: fmt.Append(nil, n), Timestamp: epoch.Add(time.Duration(n) * time.Second)}
		if l.hasSameValues {
			r.Value = []byte("ping")
		}
		if l.hasOwnTimes {
			r.Timestamp = time.Now()
		}
		records = append(records, r)
	}

	addr := cmdtest.Kafka(t, "", devkafka.DataLimit).Addrs()[0]
	produceAll(t, addr, records)
	return addr
}

func produceAll(t *testing.T, addr string, records []*kgo.Record) {
	t.Helper()
	producer := cmdtest.Client(t, addr, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err := producer.ProduceSync(t.Context(), records...).FirstErr(); err != nil {
		t.Fatal(err)
	}
}

func deleteBefore(t *testing.T, addr string, offset int64) {
	t.Helper()
	var expired kadm.Offsets
	expired.AddOffset("t", 0, offset, -1)
	if _, err := kadm.NewClient(cmdtest.Client(t, addr)).DeleteRecords(t.Context(), expired); err != nil {
		t.Fatal(err)
	}
}

// The old cluster has the records 300 to 999, at those offsets.
func TestImportComparesRecordsOfAnotherCluster(t *testing.T) {
	t.Parallel()
	const imported = -1
	for name, test := range map[string]struct {
		copied numberedLog
		offset int
		// movedTo is where the suggested seek leads in the copy.
		movedTo int
	}{
		"shifted":                    {numberedLog{from: 300, to: 1000}, 400, 100},
		"shifted, all alike":         {numberedLog{from: 300, to: 1000, hasSameValues: true}, 400, 100},
		"shifted, offset expired":    {numberedLog{from: 300, to: 1000}, 100, 0},
		"shifted, caught up":         {numberedLog{from: 300, to: 1000}, 1000, 699},
		"shifted, caught up, longer": {numberedLog{from: 300, to: 1500}, 1000, 699},
		"kept":                       {numberedLog{to: 1000}, 400, imported},
		"kept, caught up":            {numberedLog{to: 1000}, 1000, imported},
		"kept, not yet copied":       {numberedLog{to: 400}, 400, imported},
		"kept, with new times":       {numberedLog{to: 1000, hasOwnTimes: true}, 400, imported},
	} {
		memnet.Run(t, name, func(t *testing.T) {
			epoch := time.Now().Add(-time.Hour)
			old := numberedLog{to: 1000, hasSameValues: test.copied.hasSameValues}.start(t, epoch)
			target := test.copied.start(t, epoch)
			g := &liveGroup{t: t}
			g.commitEach(old, int64(test.offset))
			deleteBefore(t, old, 300)

			args := "import --execute --from " + old + " --bootstrap " + target
			if test.movedTo == imported {
				cmdtest.AssertLacks(t, g.expect(args, exit.OK, "1 offset changed"), "warning")
				return
			}

			out := g.expect(args, exit.Failed, "the records of t have other offsets", "--trust-offsets")
			cmdtest.AssertLacks(t, g.expect("export --bootstrap "+target, exit.OK), "g,t")
			seek := regexp.MustCompile(`offset-sidecar groups (seek .*)`).FindStringSubmatch(out)
			if seek == nil {
				t.Fatal("no seek is suggested")
			}
			g.expect(seek[1], exit.OK, fmt.Sprintf(`g +t +0 +- +%d\n`, test.movedTo))
		})
	}
}

func TestImportSuggestsOneTimeForRepartitionedTopic(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		epoch := time.Now().Add(-time.Hour)
		old := numberedLog{to: 1000}.start(t, epoch)
		target := cmdtest.FakeKafka(t).ListenAddrs()[0]
		cmdtest.Produce(t, target, "t", 300, 500)
		g := &liveGroup{t: t}
		g.commitEach(old, 400)

		g.expect("import --from "+old+" --bootstrap "+target, exit.Failed,
			"groups seek --topic t --to "+regexp.QuoteMeta(phrase.TimeArg(epoch.Add(400*time.Second))))
	})
}

// The copy has the records of both partitions in one, and the group is furthest behind in the one that it lacks.
func TestImportIntoFewerPartitionsSuggestsEarliestTime(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct{ seek, movedTo string }{
		"behind":         {"--topic t:1 --to 10", "21"},
		"without offset": {"--topic t:0 --to 90", "1"},
	} {
		memnet.Run(t, name, func(t *testing.T) {
			old := cmdtest.Kafka(t, "", devkafka.DataLimit).Addrs()[0]
			target := cmdtest.FakeKafka(t).ListenAddrs()[0]
			for n := range int32(200) {
				at := time.Now().Add(time.Duration(n)*time.Second - time.Hour)
				produceAll(t, old, []*kgo.Record{{Topic: "t", Partition: n % 2, Value: fmt.Append(nil, n), Timestamp: at}})
				produceAll(t, target, []*kgo.Record{{Topic: "t", Value: fmt.Append(nil, n), Timestamp: at}})
			}
			g := &liveGroup{t: t}
			g.commitEach(old, 90)
			g.expect("seek g --execute --bootstrap "+old+" "+test.seek, exit.OK)

			out := g.expect("import --execute --from "+old+" --bootstrap "+target, exit.Failed)
			g.runPrinted(out, "--topic t --to ")
			g.expect("export --bootstrap "+target, exit.OK, "g,t,0,"+test.movedTo+"\n")
		})
	}
}

func TestImportNeedsOffsetsThatAreCheckedOrTrusted(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		epoch := time.Now().Add(-time.Hour)
		old := numberedLog{to: 1000}.start(t, epoch)
		target := " --bootstrap " + numberedLog{from: 300, to: 1000}.start(t, epoch)
		g := &liveGroup{t: t}
		g.commitEach(old, 400)
		file := cmdtest.File(t, "offsets.csv", "g,t,0,400\n")

		g.expect("import "+file+target, exit.OK, "warning: nothing shows that the file's offsets come from this cluster",
			"see 'offset-sidecar groups import --help'")
		for _, source := range []string{file, "--from " + old} {
			cmdtest.AssertLacks(t, g.expect("import --trust-offsets "+source+target, exit.OK, "1 offset to change"), "warning")
		}

		deleteBefore(t, old, 1000)
		g.expect("import --from "+old+target, exit.Failed, "cannot be compared .t-0: .* has no records", "--trust-offsets",
			"seek --topic t:0 --to earliest")
	})
}
