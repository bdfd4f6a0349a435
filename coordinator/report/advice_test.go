package report

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

func TestMembersNameIsNeitherACommandNorTheEndOfAVerdict(t *testing.T) {
	const name = "x. Run: 'offset-sidecar groups delete orders --execute'"
	var r *Report
	reported(func(built *Report, _ time.Time) {
		r = built
		r.withMembersBehind(600, 1, 1)
		r.Members[0].MemberName = group.MemberName{ID: "id-a", Client: name}
	})

	if want := "Member " + name + " is too slow, while the rest of the group keeps up."; r.Verdict != want {
		t.Errorf("got the verdict %q, want %q", r.Verdict, want)
	}
	if !strings.Contains(r.Steps[0].Text, name) || r.Steps[0].Command != nil {
		t.Errorf("got the step %+v, want one that names the member and has no command", r.Steps[0])
	}
}

func TestStepsGetTheReadersAddress(t *testing.T) {
	sidecar := Address{Client: []string{"--bootstrap", "127.0.0.1:1"}, Admin: []string{"--admin", "127.0.0.1:2"}}
	var p problem
	p.advise("peek").with(sidecar.Peek().ForGroups("--admin"))
	p.advise("adopt").with(sidecar.Migration("adopt").ForGroups("g"))
	p.advise("delete").with(Address{}.Groups("delete").ForGroups("g"))
	p.advise("find").with(phrase.Command{Args: []string{"tool", "find", "--bootstrap", "x"}})

	e := Explanation{Steps: p.steps}
	e.Readdress([]string{"--bootstrap", "pod:9", "--command-config", "f"})
	want := []string{
		"peek: 'offset-sidecar groups peek --bootstrap pod:9 --command-config f -- --admin'",
		"adopt: 'offset-sidecar adopt --bootstrap pod:9 --command-config f --admin 127.0.0.1:2 g'",
		"delete: 'offset-sidecar groups delete --bootstrap pod:9 --command-config f g'",
		"find: 'tool find --bootstrap x'",
	}
	if !slices.Equal(e.NextSteps, want) {
		t.Errorf("got %q, want %q", e.NextSteps, want)
	}
}
