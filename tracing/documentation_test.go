package tracing

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "regenerate the table in docs/reference/metrics.md")

// The table in docs/reference/metrics.md is generated from names.go and groupnames.go.
func TestDocumentationHasEveryMetric(t *testing.T) {
	const page = "../docs/reference/metrics.md"
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	head, rest, found := strings.Cut(string(text), "-update -->\n")
	_, tail, ended := strings.Cut(rest, "<!-- end -->")
	if !found || !ended {
		t.Fatalf("%s has no place for the table", page)
	}
	want := head + "-update -->\n" + table() + "<!-- end -->" + tail
	if want == string(text) {
		return
	}
	if !*update {
		t.Fatalf("%s is out of date: go test ./tracing -run Documentation -update", page)
	}
	if err := os.WriteFile(page, []byte(want), 0o644); err != nil {
		t.Fatal(err)
	}
}

func table() string {
	var rows []string
	row := func(name, label, kind, help string) {
		if label != "" {
			name += "{" + label + "}"
		}
		rows = append(rows, fmt.Sprintf("| `%s` | %s | %s |\n", name, kind, help))
	}
	kinds := map[kind]string{counter: "counter", gauge: "gauge", durationGauge: "gauge"}
	for _, s := range series {
		row(s.name, "", kinds[s.kind], s.help)
	}
	for _, h := range timings {
		row(h.name, "", "histogram", h.help)
	}
	row(nameLatency, labelAPI, "histogram", helpLatency)
	row(nameRequests, labelAPI, "counter", helpRequests)
	row(nameErrors, labelError, "counter", helpErrors)
	row(nameProtocolErrors, labelProtocolError, "counter", helpProtocolErrors)
	row(namePeerRejections, labelReason, "counter", helpPeerRejections)
	row(nameRefusals, labelReason, "counter", helpRefusals)
	row(nameReady, labelCheck, "gauge", helpReady)
	row(nameBuild, labelVersion+", "+labelCluster, "gauge", helpBuild)
	for _, s := range groupSeries {
		if s.family == "" && strings.HasPrefix(s.name, "offset_sidecar_") {
			var labels []string
			for _, l := range s.labels {
				labels = append(labels, l.name)
			}
			row(s.name, strings.Join(labels, ","), kinds[kindOf(s.name)], s.help)
		}
	}
	slices.Sort(rows)
	return "| metric | kind | meaning |\n|---|---|---|\n" + strings.Join(rows, "")
}
