package status

import (
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/replicate"
)

// voters returns n voters with the ids aaaaaaaa-…, bbbbbbbb-… and so on. The first is the local and active sidecar.
func voters(n int, change func([]replicate.MemberInfo)) []replicate.MemberInfo {
	var all []replicate.MemberInfo
	for i := range n {
		all = append(all, replicate.MemberInfo{
			ID: strings.Repeat(string(rune('a'+i)), 8) + "-rest", State: "alive", Role: replicate.RoleVoter, Active: i == 0,
			Tracked: true, InSync: true, LastContact: 30 * time.Millisecond,
		})
	}
	if change != nil {
		change(all)
	}
	return all
}

func TestSummaryDescribesClusterHealth(t *testing.T) {
	for _, c := range []struct {
		members []replicate.MemberInfo
		waiting string
		want    string
	}{
		{voters(3, nil), "", "3 voters, in sync, active is this sidecar, aaaaaaaa"},
		{voters(1, nil), "", "1 voter, in sync, active is this sidecar, aaaaaaaa; a single sidecar has no failover"},
		{voters(2, func(m []replicate.MemberInfo) { m[1].Role = replicate.RoleStandby }), "",
			"1 voter, in sync, 1 standby, active is this sidecar, aaaaaaaa; two sidecars have no failover: add a third"},
		{voters(3, func(m []replicate.MemberInfo) { m[2].State, m[2].InSync = "failed", false }), "",
			"3 voters, 1 down (cccccccc), active is this sidecar, aaaaaaaa; losing one more voter would block group requests"},
		{voters(3, func(m []replicate.MemberInfo) {
			m[0].State, m[0].Tracked, m[1].Tracked, m[2].Tracked = "failed", false, false, false
		}), "",
			"3 voters, 1 down (aaaaaaaa), no active sidecar: group requests wait, produce and fetch still work"},
		{voters(5, func(m []replicate.MemberInfo) { m[2].State = "failed" }), "",
			"5 voters, 1 down (cccccccc), active is this sidecar, aaaaaaaa"},
		{voters(3, func(m []replicate.MemberInfo) {
			m[0].Active, m[1].State, m[2].State = false, "failed", "left"
			m[0].Tracked, m[1].Tracked, m[2].Tracked = false, false, false
		}), "", "3 voters, 2 down (bbbbbbbb, cccccccc), no active sidecar: group requests wait, produce and fetch still work; " +
			"quorum lost: restart a voter with its data, or see 'offset-sidecar recover'"},
		{voters(2, func(m []replicate.MemberInfo) {
			m[0].Role, m[1].State = replicate.RoleStandby, "failed"
			m[0].Active, m[1].Active, m[0].Tracked, m[1].Tracked = false, true, false, false
		}), "", "1 voter, 1 down (bbbbbbbb), 1 standby, no active sidecar: group requests wait, produce and fetch still work; " +
			"quorum lost: restart a voter with its data, or see 'offset-sidecar recover'"},
		{voters(3, func(m []replicate.MemberInfo) { m[1].InSync = false }), "", "3 voters, not in sync: bbbbbbbb, active is this sidecar, aaaaaaaa"},
		{voters(6, func(m []replicate.MemberInfo) {
			for i := range m {
				m[i].Tracked, m[i].Active = false, i == 1
			}
			m[3].Role, m[4].Role, m[5].Role, m[5].State = replicate.RoleForwarder, replicate.RoleForwarder, replicate.RoleForwarder, "left"
		}), "", "3 voters, 2 forwarders, active is bbbbbbbb"},
		{voters(3, func(m []replicate.MemberInfo) {
			m[0].Active, m[1].Active = false, true
			m[0].Upstream, m[1].Upstream, m[2].Upstream = "staging", "production", "production"
		}), "", "3 voters, in sync, active is bbbbbbbb, which uses a different upstream cluster: group requests wait on this sidecar; check --upstream, --cluster and --join"},
		{nil, "1 of 3 sidecars found", "not in a cluster yet: 1 of 3 sidecars found"},
	} {
		if got := Summarize(MembersOf(c.members, "aaaaaaaa-rest"), c.waiting, false); got != c.want {
			t.Errorf("got  %s\nwant %s", got, c.want)
		}
		if active := ActiveOf(MembersOf(c.members, "")); strings.Contains(c.want, "active is") != (active != "") {
			t.Errorf("ActiveOf = %q, which contradicts the summary %q", active, c.want)
		}
	}
}

func TestSummaryMentionsAutoRecover(t *testing.T) {
	lost := voters(3, func(m []replicate.MemberInfo) { m[0].Active, m[1].State, m[2].State = false, "failed", "failed" })
	if got := Summarize(MembersOf(lost, ""), "", true); !strings.HasSuffix(got, "quorum lost, and --auto-recover is on") {
		t.Error(got)
	}
}

func TestMembersTable(t *testing.T) {
	infos := voters(3, func(m []replicate.MemberInfo) {
		m[0].Role, m[1].Tracked, m[2].Lag, m[2].Zone = replicate.RoleForwarder, false, 7, "z"
	})
	var out strings.Builder
	if err := WriteMembers(&out, &Members{Summary: "sentence", Members: MembersOf(infos, "cccccccc-rest")}); err != nil {
		t.Fatal(err)
	}
	var got []string
	for line := range strings.SplitSeq(out.String(), "\n") {
		got = append(got, strings.Join(strings.Fields(line), " "))
	}
	want := []string{
		"sentence", "",
		"ID ROLE ACTIVE STATE LAG IN SYNC LAST CONTACT ZONE MACHINE VERSION PEER GOSSIP",
		"bbbbbbbb voter - alive - - - - - - - -",
		"cccccccc * voter - alive 7 yes 30ms z - - - -",
		"aaaaaaaa forwarder yes alive 0 yes 30ms - - - - -",
		"", "* the sidecar that was queried", "",
	}
	if strings.Join(got, "\n") != strings.Join(want, "\n") {
		t.Errorf("%s", out.String())
	}
}

func TestSummaryNamesPodsWhereTheyAreKnown(t *testing.T) {
	infos := voters(3, func(m []replicate.MemberInfo) { m[0].Pod, m[2].State = "orders-0", "failed" })
	got := Summarize(MembersOf(infos, "bbbbbbbb-rest"), "", false)
	if want := "3 voters, 1 down (cccccccc), active is orders-0"; !strings.HasPrefix(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestSummaryNamesSidecarsThatLackClientACLs(t *testing.T) {
	for want, change := range map[string]func(m []replicate.MemberInfo){
		"; --client-acls is off on bbbbbbbb, cccccccc: set it on every sidecar": func(m []replicate.MemberInfo) {
			m[0].ClientACLs = true
		},
		"active is aaaaaaaa": func(m []replicate.MemberInfo) {
			m[0].ClientACLs, m[1].ClientACLs, m[2].ClientACLs = true, true, true
		},
		"would block group requests": func(m []replicate.MemberInfo) {
			m[0].ClientACLs, m[1].ClientACLs, m[2].State = true, true, "failed"
		},
	} {
		if got := Summarize(MembersOf(voters(3, change), ""), "", false); !strings.HasSuffix(got, want) {
			t.Errorf("got %q, want the suffix %q", got, want)
		}
	}
}

func TestSummaryNamesTheMachineThatHoldsTheQuorum(t *testing.T) {
	for machines, want := range map[string]string{
		"a b c":     "",
		"a b b":     "b has 2 of 3 voters",
		"a a a":     "a has 3 of 3 voters",
		"a a b b c": "",
		"a b a c a": "a has 3 of 5 voters",
		"a":         "",
	} {
		names := strings.Fields(machines)
		infos := voters(len(names)+1, func(m []replicate.MemberInfo) {
			for i, name := range append(names, "a") {
				m[i].Machine = name
			}
			m[len(names)].Role = replicate.RoleStandby
		})
		summary := Summarize(MembersOf(infos, ""), "", false)
		_, note, _ := strings.Cut(summary, "; one machine holds the quorum (")
		if got, _, _ := strings.Cut(note, ")"); got != want {
			t.Errorf("voters on %s: got %q, want a note with %q", machines, summary, want)
		}
	}
}
