package coordinator

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Members that do not fit into a group get an error. It is logged once and shown in reports.
func TestRejectedMembersAreReported(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		var logged bytes.Buffer
		c.logger = slog.New(slog.NewTextHandler(&logged, nil))
		refused := 0
		for i := range 50 { // their client ids alone fill the record
			s := newSession(c, byte(i+1))
			s.Client.ID = strings.Repeat("x", 10_000)
			join := joinOrders()
			join.Version = 3
			a := s.Submit(join)
			for e, ok := h.Take(); ok; e, ok = h.Take() {
				h.Applied(e)
			}
			if answer := a.String(); answer != "parked" && answer != "NONE generation 1" {
				a.Expect(h.T, "GROUP_MAX_SIZE_REACHED generation -1")
				refused++
			}
		}
		var r *report.Report
		c.readState(func(*group.State) { r = c.newReport("g") })
		if n := strings.Count(logged.String(), "900 KiB"); refused < 2 || n != 1 || len(r.Refusals) != 1 || r.Refusals[0].Count != refused || !strings.Contains(r.Refusals[0].Why, "900 KiB") {
			h.T.Errorf("%d are refused, the log says so %d times, the report %+v", refused, n, r.Refusals)
		}
	})
}

// Reports include rejected clients with the reason and a hint, even if the group does not exist.
func TestRefusedClientIsReported(t *testing.T) {
	ask := func(w *mirrored, of func(*kmsg.JoinGroupRequest), want string) {
		join := joinOrders()
		join.Version = 3
		of(join)
		w.ExpectEqual(w.SubmitAndWait(join, time.Second), want+" generation -1")
	}
	for name, c := range map[string]struct {
		refused func(w *mirrored)
		why     group.RejectReason
		logged  []string // expected in the explanation and the log
	}{
		"another assignor": {func(w *mirrored) {
			w.ExpectEqual(w.SubmitAndWait(joinOrders(), time.Second), "NONE generation 1")
			ask(w, func(j *kmsg.JoinGroupRequest) { j.Protocols[0].Name = "sticky" }, "INCONSISTENT_GROUP_PROTOCOL")
		}, group.RejectAssignor, []string{"test at 127.0.0.1 was rejected once", "the client's assignor is sticky, but the group's members use range", "use the same partition.assignment.strategy"}},
		"there is no such group": {func(w *mirrored) {
			ask(w, func(j *kmsg.JoinGroupRequest) { j.SessionTimeoutMillis = 1000 }, "INVALID_SESSION_TIMEOUT")
		}, group.RejectSessionTimeout, []string{"A request from test at", "no members or offsets in the sidecars.", "session.timeout.ms=1000 is outside the allowed range of 6000 to 1800000"}},
		"members at the upstream": {func(w *mirrored) {
			w.ExpectEqual(errorName(w.Upstream.JoinDirectly(t, "").ErrorCode), "NONE")
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 7), 10*time.Second), "COORDINATOR_NOT_AVAILABLE")
		}, group.RejectUpstreamMembers, []string{"members that bypass the sidecars"}},
	} {
		withMirror(t, coordinatortest.Importing, func(w *mirrored) { // which does not relay
			c.refused(w)
			r := w.Report()
			if len(r.Refusals) != 1 || r.Refusals[0].Reason != c.why || r.Refusals[0].Count != 1 || w.metrics.Refusals(string(c.why)) != 1 {
				t.Fatalf("%s: %+v", name, r.Refusals)
			}
			all := w.ReportAll()
			if len(all.Refusals) != 1 || all.Refusals[0].Group != "g" {
				t.Errorf("%s: among all groups there are %+v", name, all.Refusals)
			}
			if g := all.Groups; len(g) != 1 || g[0].Group != "g" || g[0].Refused == nil || g[0].Refused.Reason != c.why || g[0].Home != "here" {
				t.Errorf("%s: the list has %+v", name, g)
			}
			logged := r.Summary + "\n" + strings.Join(r.Advice, "\n")
			for _, want := range c.logged {
				if !strings.Contains(logged, want) {
					t.Errorf("%s: no %q in\n%s", name, want, logged)
				}
			}
			if n := strings.Count(w.LogOutput.String(), r.Refusals[0].Why); n != 1 && c.why != group.RejectUpstreamMembers {
				t.Errorf("%s: the log has it %d times", name, n)
			}
		})
	}
}

// A refused commit does not count as a commit of its member.
func TestRefusedCommitsAreNotCounted(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		member := joined(t, s, h)
		for i, metadata := range []string{strings.Repeat("x", 5000), "x"} {
			req := commit("orders", 5).(*kmsg.OffsetCommitRequest)
			req.Generation, req.MemberID, req.Topics[0].Partitions[0].Metadata = member.Generation, member.MemberID, &metadata
			committed := s.Submit(req)
			if e, ok := h.Take(); ok { // there may be no records to replicate
				h.Applied(e)
			}
			committed.Expect(t, []string{"OFFSET_METADATA_TOO_LARGE", "NONE"}[i])
			var r *report.Report
			c.readState(func(*group.State) { r = c.newReport("g") })
			if r.Explain(); r.Members[0].Commits != int64(i) || len(r.Committers) != i {
				t.Errorf("after %d good ones: %+v, %q", i, r.Members[0], r.Committers)
			}
		}
	})
}
