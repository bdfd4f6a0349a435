package coordinator

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestRefusalHistoryIsBounded(t *testing.T) {
	var all refusalHistory
	now := time.Unix(1, 0)
	for i := range 2 * maxRememberedGroups {
		for client := range maxRefusals + 3 {
			for range 2 {
				now = now.Add(time.Second)
				all.add(now, group.Rejection{Group: fmt.Sprint("g", i), Client: fmt.Sprint(client), Reason: group.RejectAssignor})
			}
		}
	}
	last := all.byGroup[fmt.Sprint("g", 2*maxRememberedGroups-1)]
	if len(all.byGroup) != maxRememberedGroups || len(last) != maxRefusals || last[0].Client != "3" || last[0].Count != 2 || all.byGroup["g0"] != nil {
		t.Errorf("%d groups, the last: %+v", len(all.byGroup), last)
	}
	if latest := all.latest(); len(latest) != maxRefusals || latest[maxRefusals-1] != last[maxRefusals-1] {
		t.Errorf("%+v", latest)
	}
}

func TestRefusalLoggingIsRateLimited(t *testing.T) {
	var all refusalHistory
	now, lines := time.Unix(1, 0), 0
	for end := now.Add(time.Hour); now.Before(end); now = now.Add(time.Second) {
		if all.add(now, group.Rejection{Group: "g", Client: fmt.Sprint(now.Unix() % 7), Reason: group.RejectAssignor}) {
			lines++
		}
	}
	if lines != 6 {
		t.Errorf("%d lines in an hour", lines)
	}
}

func TestRefusalsAreCountedByReason(t *testing.T) {
	m := new(tracing.Metrics)
	for _, why := range group.RejectReasons {
		m.Refused(string(why))
	}
	for _, why := range group.RejectReasons {
		if n := m.Refusals(string(why)); n != 1 {
			t.Errorf("%s: %d", why, n)
		}
	}
}

// Reports include refused clients with the reason and a hint, even if the group does not exist.
func TestRefusedClientIsReported(t *testing.T) {
	ask := func(w *mirrored, of func(*kmsg.JoinGroupRequest), want string) {
		join := joinOrders()
		join.Version = 3
		of(join)
		w.is(w.ask(join, time.Second), want+" generation -1")
	}
	for name, c := range map[string]struct {
		refused func(w *mirrored)
		why     group.RejectReason
		said    []string // expected in the explanation and the log
	}{
		"another assignor": {func(w *mirrored) {
			w.is(w.ask(joinOrders(), time.Second), "NONE generation 1")
			ask(w, func(j *kmsg.JoinGroupRequest) { j.Protocols[0].Name = "sticky" }, "INCONSISTENT_GROUP_PROTOCOL")
		}, group.RejectAssignor, []string{"test at 127.0.0.1 was refused once", "its assignor is sticky, and that of the group's members is range", "give all the same"}},
		"there is no such group": {func(w *mirrored) {
			ask(w, func(j *kmsg.JoinGroupRequest) { j.SessionTimeoutMillis = 1000 }, "INVALID_SESSION_TIMEOUT")
		}, group.RejectSessionTimeout, []string{"neither members nor offsets here. But test at", "asks for session.timeout.ms=1000, and 6000 to 1800000 are allowed"}},
		"members at the upstream": {func(w *mirrored) {
			w.is(errorName(w.there.joins(t, "").ErrorCode), "NONE")
			w.is(w.ask(commit("orders", 7), 10*time.Second), "COORDINATOR_NOT_AVAILABLE")
		}, group.RejectUpstreamMembers, []string{"members that bypass the sidecars"}},
	} {
		withMirror(t, always, func(w *mirrored) {
			c.refused(w)
			r := w.reported()
			if len(r.Refusals) != 1 || r.Refusals[0].Reason != c.why || r.Refusals[0].Count != 1 || w.metrics.Refusals(string(c.why)) != 1 {
				t.Fatalf("%s: %+v", name, r.Refusals)
			}
			all := w.reportedAll()
			if len(all.Refusals) != 1 || all.Refusals[0].Group != "g" {
				t.Errorf("%s: among all groups there are %+v", name, all.Refusals)
			}
			if g := all.Groups; len(g) != 1 || g[0].Group != "g" || g[0].Refused == nil || g[0].Refused.Reason != c.why || g[0].Home != "here" {
				t.Errorf("%s: the list has %+v", name, g)
			}
			said := r.Summary + "\n" + strings.Join(r.Advice, "\n")
			for _, want := range c.said {
				if !strings.Contains(said, want) {
					t.Errorf("%s: no %q in\n%s", name, want, said)
				}
			}
			if n := strings.Count(w.said.String(), r.Refusals[0].Why); n != 1 && c.why != group.RejectUpstreamMembers {
				t.Errorf("%s: the log has it %d times", name, n)
			}
		})
	}
}

// A member that lost its place once and rejoined needs no attention, but repeated losses do. The group list treats a
// replaced process the same way.
func TestSingleLostMembershipNeedsNoAttention(t *testing.T) {
	for count, advised := range map[int]bool{1: false, repeatThreshold: true} {
		got := reported(func(r *Report, now time.Time) {
			f := refusedAt(now, group.RejectFormerMember)
			f.Count = count
			r.Refusals = []Refused{f}
		})
		if strings.Contains(got, "was refused") != advised {
			t.Errorf("%d times: %s", count, got)
		}
		now := time.Now()
		for _, why := range []group.RejectReason{group.RejectFormerMember, group.RejectInstanceID} {
			f := refusedAt(now.Add(-time.Minute), why)
			f.Count = count
			all := refusalHistory{byGroup: map[string][]Refused{"orders": {f}}}
			if recent := all.recent(now); (len(recent) == 1) != advised {
				t.Errorf("%d times: the list has %+v", count, recent)
			}
			if recent := all.recent(now.Add(recentWindow)); len(recent) > 0 {
				t.Errorf("long after, the list still has %+v", recent)
			}
		}
	}
}

// A producer's refusal is recorded by its own sidecar, and after a failover the previously active sidecar holds the
// earlier refusals.
func TestSidecarMergesItsOwnRefusals(t *testing.T) {
	now := time.Now()
	at := func(id string, ago time.Duration) Refused {
		f := refusedAt(now.Add(-ago), group.RejectAssignor)
		f.Group = id
		return f
	}
	later := at("b", time.Second)
	all := &Reports{Groups: []GroupSummary{{Summary: group.Summary{Group: "b"}, Refused: &later}, {Summary: group.Summary{Group: "c"}}}, Refusals: []Refused{later}}
	c := &Coordinator{refusals: refusalHistory{byGroup: map[string][]Refused{"a": {at("a", time.Minute)}, "b": {at("b", time.Minute)}, "c": {at("c", time.Hour), at("c", time.Minute)}, "d": {at("d", time.Hour)}}}}
	c.AddRefused(all)
	var got []string
	for _, g := range all.Groups {
		got = append(got, fmt.Sprint(g.Group, " ", g.State, " ", now.Sub(g.Refused.At)))
	}
	if want := "a Dead 1m0s, b  1s, c  1m0s"; strings.Join(got, ", ") != want || len(all.Refusals) != 6 || all.Refusals[5] != later {
		t.Errorf("%q, not %q, and %+v", got, want, all.Refusals)
	}
}

// A member whose commits are all refused must not be advised to commit, or to skip its current record.
func TestRefusedCommitsAreExplained(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		member := joined(t, s, h)
		for i, metadata := range []string{strings.Repeat("x", 5000), "x"} {
			req := commit("orders", 5).(*kmsg.OffsetCommitRequest)
			req.Generation, req.MemberID, req.Topics[0].Partitions[0].Metadata = member.Generation, member.MemberID, &metadata
			committed := s.submit(req)
			if e, ok := h.take(); ok { // there may be no records to replicate
				h.applied(e)
			}
			committed.is(t, []string{"OFFSET_METADATA_TOO_LARGE", "NONE"}[i])
			report := (*Report)(nil)
			c.readState(func(*group.State) { report = c.newReport("g") })
			if report.Explain(); report.Members[0].Commits != int64(i) || len(report.Committers) != i {
				t.Errorf("after %d good ones: %+v, %q", i, report.Members[0], report.Committers)
			}
		}
	})
	for _, test := range []struct {
		status string
		offset int64
		advice string
	}{{"uncommitted", -1, "enable.auto.commit"}, {"stalled", 7, "if that record cannot be processed"}} {
		for _, refused := range []bool{false, true} {
			got := reported(func(r *Report, now time.Time) {
				r.Offsets = []group.OffsetDescription{{Topic: "t", Offset: test.offset, Status: test.status, StatusSince: now.Add(-4 * time.Minute)}}
				if test.offset >= 0 {
					r.Offsets[0].Committed = now.Add(-4 * time.Minute)
				}
				if refused {
					f := refusedAt(now, group.RejectMetadata)
					f.Client, f.Host, f.Asked, f.Hint = "a", "10.0.0.1", "to commit", "commit less of it"
					r.Refusals = []Refused{f}
				}
			})
			if strings.Contains(got, test.advice) == refused || strings.Contains(got, "commit less of it") != refused {
				t.Errorf("%s, refused %v: %s", test.status, refused, got)
			}
		}
	}
}
