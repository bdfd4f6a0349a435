package admin

import (
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
)

func TestNumbersInNamesSortByValue(t *testing.T) {
	want := strings.Fields("9 10 svc svc-0 svc-2 svc-2.a9 svc-2.a10 svc-003 svc-19 svc-99999999999999999999 svc-a")
	all := &report.List{}
	for _, name := range slices.Sorted(slices.Values(want)) {
		all.Groups = append(all.Groups, report.GroupSummary{Summary: group.Summary{Group: name}})
	}

	sorted, err := inNaturalOrder(all, nil)
	hasName := func(g report.GroupSummary, name string) bool { return g.Group == name }
	if err != nil || !slices.EqualFunc(sorted.Groups, want, hasName) {
		t.Errorf("got %v, %v; want %v", sorted, err, want)
	}
}
