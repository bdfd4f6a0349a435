package backfill

import (
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestPlanThatWouldBeRefusedDoesNotSuggestExecute(t *testing.T) {
	addr, admin := startKafka(t)
	compact := []kadm.AlterConfig{{Name: "cleanup.policy", Value: new("compact")}}
	if _, err := admin.AlterTopicConfigs(t.Context(), compact, "orders"); err != nil {
		t.Fatal(err)
	}

	path := writeRange(t, rangefile.Range{Topic: "orders", Start: 5, Stop: 15})
	out := expectRun(t, []string{path, "--upstream", addr}, 0, "would be refused: topic orders is compacted")
	if strings.Contains(out, "add --execute") {
		t.Errorf("the plan suggests what it has ruled out:\n%s", out)
	}

	expectRun(t, []string{path, "--upstream", addr, "--allow-listener"}, 0, "would be refused: topic orders is compacted")
	for _, flag := range []string{"--allow-compacted", "--force"} {
		expectRun(t, []string{path, "--upstream", addr, flag}, 0, "Overruled: topic orders is compacted")
	}
}

func TestTopicThatMayBeCompactedIsRefused(t *testing.T) {
	kafka := cmdtest.Kafka(t, "", 1<<20)
	addr := kafka.Addrs()[0]
	if err := kafka.Cluster.CreateTopic("orders", 1, nil); err != nil {
		t.Fatal(err)
	}
	cmdtest.Produce(t, addr, "orders", 0, 20)
	kafka.Cluster.ControlKey(kmsg.DescribeConfigs.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		kafka.Cluster.KeepControl()
		resp := req.ResponseKind().(*kmsg.DescribeConfigsResponse)
		resp.Resources = []kmsg.DescribeConfigsResponseResource{
			{ResourceName: "orders", ErrorCode: kerr.TopicAuthorizationFailed.Code},
		}
		return resp, nil, true
	})

	args := []string{writeRange(t, rangefile.Range{Topic: "orders", Start: 5, Stop: 15}), "--upstream", addr, "--allow-listener"}
	expectRun(t, append(args, "--execute", "--", "true"), 1, "cannot tell whether topic orders is compacted", "DescribeConfigs")
	expectRun(t, append(args, "--allow-compacted"), 0, "Overruled: cannot tell", "Retention of orders: unknown")
}
