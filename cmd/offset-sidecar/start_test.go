package main

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

func TestStartRulesApplyToGroupsWithoutOffsets(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka, now := cmdtest.Kafka(t, "", devkafka.DataLimit), time.Now()
		if err := kafka.Cluster.CreateTopic("t", 1, nil); err != nil {
			t.Fatal(err)
		}
		producer := cmdtest.Client(t, kafka.Addrs()[0])
		for i := range 10 { // one each hour, the last an hour ago
			if err := producer.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: fmt.Append(nil, i), Timestamp: now.Add(time.Duration(i-10) * time.Hour)}).FirstErr(); err != nil {
				t.Fatal(err)
			}
		}
		cmdtest.Produce(t, kafka.Addrs()[0], "unread", 0, 1)
		cmdtest.CommitAndFetch(t, kafka.Addrs()[0], "four-before", "t", 2)
		_, s := run(t, t.TempDir(), kafka.Addrs(), "--upstream-offsets", "mirror,four-upstream=passthrough", "--start",
			"four*/t=4,other/u=4,a/b/?=-2h30m",
			"--start", "date/*="+now.Add(-270*time.Minute).Format(time.RFC3339), "--start", "first/*=earliest,last/t=latest,quiet/t=-1m")
		for group, want := range map[string]string{"four": "4", "four-upstream": "4", "four-before": "2", "other": "0", "a/b": "8", "date": "6"} {
			if got := cmdtest.Consume(t, s.Addr(), "t", group, 1); got[0] != want {
				t.Errorf("%s starts at %s, want %s", group, got[0], want)
			}
		}
		if got := cmdtest.Consume(t, s.Addr(), "t", "four", 1); got[0] != "5" {
			t.Errorf("after its commit, the group resumes at %s, want 5", got[0])
		}
		for group, want := range map[string]string{"first": "t 0", "last": "t 10", "quiet": "t 10"} {
			member := cmdtest.Client(t, s.Addr(), kgo.ConsumerGroup(group), kgo.ConsumeTopics("t"), kgo.DisableAutoCommit())
			wait.For(t, group+" commits "+want, func() bool { return positions(t, s.Addr(), group) == want })
			fetch := &kmsg.OffsetFetchRequest{Group: group, Topics: []kmsg.OffsetFetchRequestTopic{{Topic: "unread", Partitions: []int32{0}}}}
			if resp, err := fetch.RequestWith(t.Context(), cmdtest.Client(t, s.Addr(), kgo.MaxVersions(kversion.V2_8_0()))); err != nil ||
				resp.Topics[0].Partitions[0].Offset != -1 {
				t.Errorf("%s must have no offset in an unsubscribed topic: %+v, %v", group, resp, err)
			}
			member.Close()
		}
	})
}

func TestInvalidStartRuleIsReported(t *testing.T) {
	for rule, want := range map[string]string{
		"g=earliest": "GROUP/TOPIC=POSITION", "g/t": "GROUP/TOPIC=POSITION", "g/t=soon": `invalid time "soon"`, "g/t=-5": "an offset or a time",
		"g/t=2999-01-01": "is in the future", "*/*=latest,g/t=3": "is never used",
	} {
		if code, _, stderr := call(t, nil, "config", "print", "--upstream", "k:9092", "--start", rule); code != 2 ||
			!strings.Contains(stderr, "--start") || !strings.Contains(stderr, want) {
			t.Errorf("%s: status %d, %s", rule, code, stderr)
		}
	}
}
