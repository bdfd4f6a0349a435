package rig

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// VerifyOwner returns an error unless 'groups describe' reports this home and, if reason is set, this home_reason.
func VerifyOwner(t *testing.T, s *lab.Sidecar, group, home, reason string) error {
	t.Helper()
	out, err := TryCLI(t, "groups", "describe", group, "--admin", s.AdminAddr(), "-o", "json")
	if err != nil {
		return err
	}
	var got struct {
		Home   string `json:"home"`
		Reason string `json:"home_reason"`
	}
	if err := json.Unmarshal([]byte(out), &got); err != nil {
		return err
	}
	if got.Home != home || reason != "" && got.Reason != reason {
		return fmt.Errorf("group %s has home %q (%s), want %q (%s)", group, got.Home, got.Reason, home, reason)
	}
	return nil
}

// WaitOwner waits until VerifyOwner succeeds.
func WaitOwner(t *testing.T, s *lab.Sidecar, group, home, reason string) {
	t.Helper()
	wait.NoError(t, func() error { return VerifyOwner(t, s, group, home, reason) })
}

// MemberClientIDs returns the client ids of a group's members.
func MemberClientIDs(t *testing.T, upstream *kadm.Client, group string) ([]string, error) {
	t.Helper()
	groups, err := upstream.DescribeGroups(Context(t), group)
	if err != nil {
		return nil, err
	}
	var ids []string
	for _, m := range groups[group].Members {
		ids = append(ids, m.ClientID)
	}
	return ids, nil
}

// WaitClaimed waits until the group is stable upstream, and its only member is the cluster's placeholder. Unless s is
// nil, that must have the client id of s, which contains its admin address. A failover changes only the lease's.
func WaitClaimed(t *testing.T, upstream *kadm.Client, group, cluster string, s *lab.Sidecar) {
	t.Helper()
	want := "offset-sidecar/" + cluster + "@"
	if s != nil {
		want += s.AdminAddr()
	}
	if err := wait.Until(func() error {
		described, err := upstream.DescribeGroups(Context(t), group)
		g := described[group]
		if err == nil && (g.State != "Stable" || len(g.Members) != 1 || !strings.HasPrefix(g.Members[0].ClientID, want)) {
			err = fmt.Errorf("the upstream group is %s with the members %+v, want only %s", g.State, g.Members, want)
		}
		return err
	}); err != nil {
		t.Error(err)
	}
}

// GroupTypeOf returns a group's type in ListGroups: "classic", "consumer", "share" or "streams", or "" if it is not
// listed.
func GroupTypeOf(t *testing.T, cl *kgo.Client, id string) string {
	t.Helper()
	for _, shard := range cl.RequestSharded(Context(t), kmsg.NewPtrListGroupsRequest()) {
		Check(t, shard.Err)
		for _, g := range shard.Resp.(*kmsg.ListGroupsResponse).Groups {
			if g.Group == id {
				return strings.ToLower(g.GroupType)
			}
		}
	}
	return ""
}

// OwnerReport holds the fields of 'groups describe' that the transaction tests use.
type OwnerReport struct {
	Home       string `json:"home"`
	Reason     string `json:"home_reason"`
	Generation int32  `json:"generation"`
}

// CheckOwner checks the home and home_reason that a sidecar reports for a group, and returns the report.
func CheckOwner(t *testing.T, s *lab.Sidecar, group, home, reason string) (report OwnerReport) {
	t.Helper()
	out, err := TryCLI(t, "groups", "describe", group, "--admin", s.AdminAddr(), "-o", "json")
	Check(t, err)
	Check(t, json.Unmarshal([]byte(out), &report))
	if report.Home != home || report.Reason != reason {
		t.Errorf("%s has home %q and home_reason %q, want %q and %q", group, report.Home, report.Reason, home, reason)
	}
	return report
}
