package backfill

import (
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/twmb/franz-go/pkg/kadm"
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
