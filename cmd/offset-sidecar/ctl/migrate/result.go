package migrate

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
)

// result is the JSON output of 'adopt' and 'handover GROUP', with an element for each group.
type result []GroupOwner

// GroupOwner is the result for one group.
type GroupOwner struct {
	Group string `json:"group"` // The group's id.
	// Its owner, `here` or `upstream`, or the step of its migration. It is "" if the sidecars have not reported one.
	Owner    string `json:"home"`
	WaitsFor string `json:"awaits,omitempty"`  // What its migration waits for.
	Warning  string `json:"warning,omitempty"` // The notices and warnings about the group, one on each line.
	Error    string `json:"error,omitempty"`   // Why it was refused, or the command has failed. It is missing after success.
}

func newResult(ids []string) result {
	var r result
	for _, id := range slices.Compact(slices.Sorted(slices.Values(ids))) {
		r = append(r, GroupOwner{Group: id})
	}
	return r
}

// of returns the element of a group that the command line names.
func (r result) of(id string) *GroupOwner {
	i, _ := slices.BinarySearchFunc(r, id, func(g GroupOwner, id string) int { return cmp.Compare(g.Group, id) })
	return &r[i]
}

// Conclude implements [subcommand.Result]. A partial success fails only the groups that were refused.
func (r result) Conclude(outcome subcommand.Outcome) {
	if outcome.ExitCode == exit.Partial {
		return
	}
	for i := range r {
		r[i].Error = cmp.Or(r[i].Error, outcome.Error)
	}
}

// refuse reports a group that is not migrated. The others still are.
func (m *migration) refuse(id string, why error) {
	m.refused = errors.Join(m.refused, why)
	m.result.of(id).Error = why.Error()
}

// notify prints a notice about a group.
func (m *migration) notify(id, text string) {
	phrase.Fprintf(m.c.Stderr, "%s\n", text)
	g := m.result.of(id)
	g.Warning = strings.TrimSpace(g.Warning + "\n" + text)
}

func (m *migration) warn(id, text string) {
	m.notify(id, "warning: group "+phrase.Group(id)+": "+text)
}
