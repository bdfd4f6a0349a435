//go:build e2e

package page_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/health"
)

// shop returns a dozen groups, which never change. So only the user's input makes the page render them again.
func shop() *report.List {
	all := &report.List{}
	add := func(name, status string, activity *health.Activity) {
		all.Groups = append(all.Groups, report.GroupSummary{
			Summary: group.Summary{Group: name, State: "Stable", Members: 2},
			Home:    "here", Status: status, Lag: new(int64(len(all.Groups))), Activity: activity,
		})
	}
	add("billing", "stalled", &health.Activity{Blocked: &health.Blocked{Partitions: 1, Topic: "payments.settled.v2"}})
	add("carts", "behind", &health.Activity{Paused: 1})
	add(strings.Repeat("long-name.", 20), "moving", nil)
	for i := range 9 {
		add(fmt.Sprint("worker-", i), "moving", nil)
	}
	return all
}

func TestGroupList(t *testing.T) {
	b := openTab(t, serve(t, overview, shop))
	b.expect("#groups tbody tr", "billing")
	b.picture("shop")
	const names = "#groups tbody a"

	for _, want := range []string{"worker-8", "billing"} {
		b.do("[data-sort=lag]", "click")
		if got := b.texts(names)[0]; got != want {
			t.Errorf("after a click on Lag, the first group is %s, want %s", got, want)
		}
	}
	if got := b.texts("th[aria-sort]"); len(got) != 1 || !strings.HasPrefix(got[0], "Lag") {
		t.Errorf("the sorted columns are %q, want only Lag", got)
	}

	var isCut bool
	b.call(&isCut, "", "evaluate",
		`[...document.querySelectorAll('.cause div')].some(e => e.scrollHeight > e.clientHeight || e.clientWidth < 250)`)
	if isCut {
		t.Error("the long name leaves too little space for the causes")
	}

	b.expect(`#groups tr:has-text("carts")`, "Slower than producers", "1 partition paused")

	for query, want := range map[string][]string{
		"car": {"carts"}, "table": nil, "Stalled": {"billing"}, "settled": {"billing"}, "paused": {"carts"},
	} {
		b.do("#filter", "fill", query)
		if got := b.texts(names); !slices.Equal(got, want) {
			t.Errorf("a search for %q finds %q, want %q", query, got, want)
		}
	}

	b.do("header summary", "click")
	b.expect("#sidecars li", "node-2")
	b.do("#filter", "press", "Escape")
	b.expectNo("#sidecars")
}
