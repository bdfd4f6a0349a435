package report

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
	var all RefusalHistory
	now := time.Unix(1, 0)
	for i := range 2 * maxRememberedGroups {
		for client := range maxRefusals + 3 {
			for range 2 {
				now = now.Add(time.Second)
				all.Add(now, group.Rejection{Group: fmt.Sprint("g", i), Client: fmt.Sprint(client), Reason: group.RejectAssignor})
			}
		}
	}
	last := all.byGroup[fmt.Sprint("g", 2*maxRememberedGroups-1)]
	if len(all.byGroup) != maxRememberedGroups || len(last) != maxRefusals || last[0].Client != "3" || last[0].Count != 2 || all.byGroup["g0"] != nil {
		t.Errorf("%d groups, the last: %+v", len(all.byGroup), last)
	}
	if latest := all.Latest(); len(latest) != maxRefusals || latest[maxRefusals-1] != last[maxRefusals-1] {
		t.Errorf("%+v", latest)
	}
}

func TestRefusalString(t *testing.T) {
	for _, test := range []struct{ client, host, who string }{
		{"d", "10.0.0.4", "d at 10.0.0.4"},
		{"", "10.0.0.4", "a client at 10.0.0.4"},
		{"d", "", "d"},
		{"", "", "a client"},
	} {
		f := refusedAt(time.Now(), group.RejectAssignor)
		f.Client, f.Host = test.client, test.host
		want := test.who + " tried to join and was rejected 7 times: why (AN_ERROR); the hint"
		if got := f.String(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestRefusalNamesAnAdminRequest(t *testing.T) {
	rejection := group.NewRejection(kmsg.NewPtrDeleteGroupsRequest(), &group.Client{ID: "d"}, 0, group.RejectOther)
	f := Refusal{Rejection: rejection, Count: 1}
	if got, want := f.String(), "d tried to send DeleteGroups and was rejected once"; !strings.HasPrefix(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestRefusalLoggingIsRateLimited(t *testing.T) {
	var all RefusalHistory
	now, lines := time.Unix(1, 0), 0
	for end := now.Add(time.Hour); now.Before(end); now = now.Add(time.Second) {
		if all.Add(now, group.Rejection{Group: "g", Client: fmt.Sprint(now.Unix() % 7), Reason: group.RejectAssignor}) {
			lines++
		}
	}
	if lines != 6 {
		t.Errorf("%d lines in an hour", lines)
	}
}

func TestRefusalsAreCountedByReason(t *testing.T) {
	reasons := []group.RejectReason{
		group.RejectAssignor, group.RejectGroupFull, group.RejectSessionTimeout, group.RejectInstanceID,
		group.RejectMetadata, group.RejectPartition, group.RejectNonMember, group.RejectFormerMember,
		group.RejectGroupType, group.RejectUpstreamMembers, group.RejectMemory, group.RejectTransactions,
		group.RejectOther,
	}
	m := new(tracing.Metrics)
	for _, why := range reasons {
		m.Refused(string(why))
	}
	for _, why := range reasons {
		if n := m.Refusals(string(why)); n != 1 {
			t.Errorf("%s: %d", why, n)
		}
	}
}

// A member that lost its place once and rejoined needs no attention, but repeated losses do. The group list treats a
// replaced process the same way.
func TestSingleLostMembershipNeedsNoAttention(t *testing.T) {
	for count, advised := range map[int]bool{1: false, repeatThreshold: true} {
		got := reported(func(r *Report, now time.Time) {
			f := refusedAt(now, group.RejectFormerMember)
			f.Count = count
			r.Refusals = []Refusal{f}
		})
		if strings.Contains(got, "was rejected") != advised {
			t.Errorf("%d times: %s", count, got)
		}
		now := time.Now()
		for _, why := range []group.RejectReason{group.RejectFormerMember, group.RejectInstanceID} {
			f := refusedAt(now.Add(-time.Minute), why)
			f.Count = count
			all := RefusalHistory{byGroup: map[string][]Refusal{"orders": {f}}}
			if recent := all.Recent(now); (len(recent) == 1) != advised {
				t.Errorf("%d times: the list has %+v", count, recent)
			}
			if recent := all.Recent(now.Add(recentWindow)); len(recent) > 0 {
				t.Errorf("long after, the list still has %+v", recent)
			}
		}
	}
}

// A producer's refusal is recorded by its own sidecar, and after a failover the previously active sidecar holds the
// earlier refusals.
func TestSidecarMergesItsOwnRefusals(t *testing.T) {
	now := time.Now()
	at := func(id string, ago time.Duration) Refusal {
		f := refusedAt(now.Add(-ago), group.RejectAssignor)
		f.Group = id
		return f
	}
	later := at("b", time.Second)
	all := &List{
		Groups:   []GroupSummary{{Summary: group.Summary{Group: "b"}, Refused: &later}, {Summary: group.Summary{Group: "c"}}},
		Refusals: []Refusal{later},
	}
	own := &RefusalHistory{
		byGroup: map[string][]Refusal{"a": {at("a", time.Minute)}, "b": {at("b", time.Minute)}, "c": {at("c", time.Hour), at("c", time.Minute)}, "d": {at("d", time.Hour)}},
	}
	all.MergeRefusals(own)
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
	for _, test := range []struct {
		status string
		offset int64
		advice string
	}{{"uncommitted", -1, "enable.auto.commit"}, {"stalled", 7, "preview a skip"}} {
		for _, refused := range []bool{false, true} {
			got := reported(func(r *Report, now time.Time) {
				r.Offsets = []group.OffsetDescription{{Topic: "t", Offset: test.offset, Status: test.status, StatusSince: now.Add(-4 * time.Minute)}}
				if test.offset >= 0 {
					r.Offsets[0].Committed = now.Add(-4 * time.Minute)
				}
				if refused {
					f := refusedAt(now, group.RejectMetadata)
					f.Client, f.Host, f.Asked, f.Hint = "a", "10.0.0.1", "to commit", "commit less of it"
					r.Refusals = []Refusal{f}
				}
			})
			if strings.Contains(got, test.advice) == refused || strings.Contains(got, "commit less of it") != refused {
				t.Errorf("%s, refused %v: %s", test.status, refused, got)
			}
		}
	}
}

// Rejected transactions explain a stalled partition, unless the group has committed since.
func TestRejectedTransactionsPrecedeTheirSymptoms(t *testing.T) {
	for committedAgo, isCause := range map[time.Duration]bool{6 * time.Minute: true, 4 * time.Minute: false} {
		got := reported(func(r *Report, now time.Time) {
			at := now.Add(-committedAgo)
			r.Offsets = []group.OffsetDescription{
				{Topic: "t", Offset: 7, Status: "stalled", StatusSince: at, Committed: at},
			}
			r.Refusals = []Refusal{refusedAt(now.Add(-5*time.Minute), group.RejectTransactions)}
		})
		if strings.HasPrefix(got, "A request from d") != isCause || strings.Contains(got, "preview a skip") == isCause ||
			!strings.Contains(got, "the hint") {
			t.Errorf("committed %v ago: %s", committedAgo, got)
		}
	}
}

func TestGrantedGroupACLIsNoLongerAdvised(t *testing.T) {
	for name, test := range map[string]struct {
		code            string
		reason          group.RejectReason
		denied, advised bool
	}{
		"granted":            {"GROUP_AUTHORIZATION_FAILED", group.RejectTransactions, false, false},
		"a fetch's":          {"GROUP_AUTHORIZATION_FAILED", group.RejectOther, false, false},
		"revoked again":      {"GROUP_AUTHORIZATION_FAILED", group.RejectTransactions, true, true},
		"another producer's": {"TRANSACTIONAL_ID_AUTHORIZATION_FAILED", group.RejectTransactions, false, true},
	} {
		got := reported(func(r *Report, now time.Time) {
			f := refusedAt(now.Add(-5*time.Minute), test.reason)
			f.Error = test.code
			r.Reason, r.Denied, r.Refusals = ReasonTransactions, test.denied, []Refusal{f}
			r.Offsets = []group.OffsetDescription{{Topic: "t", Offset: 7, Committed: now}}
		})
		if strings.Contains(got, "the hint") != test.advised {
			t.Errorf("%s: %s", name, got)
		}
	}
}

func TestTopicACLIsAdvisedUntilEveryAssignedTopicHasALaterCommit(t *testing.T) {
	for name, test := range map[string]struct {
		topic   string
		after   time.Duration
		advised bool
	}{
		"granted":                  {"t", 2 * time.Minute, false},
		"another topic":            {"unassigned", 2 * time.Minute, true},
		"the previous transaction": {"t", 5 * time.Second, true},
	} {
		got := reported(func(r *Report, now time.Time) {
			f := refusedAt(now.Add(-test.after), group.RejectTransactions)
			f.Error = "TOPIC_AUTHORIZATION_FAILED"
			r.Refusals, r.Offsets = []Refusal{f}, []group.OffsetDescription{{Topic: test.topic, Offset: 7, Committed: now}}
		})
		if strings.Contains(got, "the hint") != test.advised {
			t.Errorf("%s: %s", name, got)
		}
	}
}

func TestConflictIsNoLongerReportedOnceTheGroupIsServed(t *testing.T) {
	for _, served := range []bool{false, true} {
		got := reported(func(r *Report, now time.Time) {
			r.Refusals = []Refusal{refusedAt(now.Add(-2*time.Minute), group.RejectUpstreamMembers)}
			if !served {
				r.State, r.Members = "Empty", nil
			}
		})
		if strings.HasPrefix(got, "The group is healthy") != served || strings.Contains(got, "the hint") == served {
			t.Errorf("served %v: %s", served, got)
		}
	}
}

// Clients repeat a request that got a retriable error, so one that has not recurred was fixed.
func TestRetriableRefusalNeedsAttentionForOneMinute(t *testing.T) {
	at := time.Unix(1000, 0)
	for _, c := range []struct {
		err  string
		age  time.Duration
		want bool
	}{
		{"COORDINATOR_NOT_AVAILABLE", 50 * time.Second, true},
		{"COORDINATOR_NOT_AVAILABLE", 2 * time.Minute, false},
		{"COORDINATOR_LOAD_IN_PROGRESS", 2 * time.Minute, false},
		{"INCONSISTENT_GROUP_PROTOCOL", 9 * time.Minute, true},
	} {
		f := Refusal{Rejection: group.Rejection{Error: c.err, Reason: group.RejectOther}, At: at}
		if got := f.needsAttention(at.Add(c.age)); got != c.want {
			t.Errorf("%s after %v: needs attention: %v", c.err, c.age, got)
		}
	}
}

// Java consumers retry their commit before they rejoin, which does not succeed if the topic was deleted.
func TestMemberThatRetriesARejectedCommitIsNotBlamedForSlowPolling(t *testing.T) {
	for client, blamed := range map[string]bool{"c": false, "other": true} {
		var r *Report
		reported(func(of *Report, now time.Time) {
			r = of
			r.State, r.Began = "PreparingRebalance", now.Add(-time.Minute)
			r.Members[2].Activity, r.Members[2].Since = group.Awaited, r.Began
			refusal := refusedAt(now, group.RejectPartition)
			refusal.Client, refusal.Host, refusal.Asked = client, r.Members[2].Host, "to commit"
			r.Refusals = []Refusal{refusal}
		})
		if advice := strings.Join(r.Advice, "\n"); strings.Contains(advice, "polls too rarely") != blamed {
			t.Errorf("a commit of %s was rejected: %s", client, advice)
		}
	}
}
