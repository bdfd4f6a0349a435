package ownership

import (
	"fmt"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A group that the sidecars cannot share with the upstream cluster is refused, unless its mode is Off. Otherwise its
// consumers would start from auto.offset.reset, now or once the sidecars are replaced. Its local offsets are kept.

// A refusal is why a group is not served, with the error that its clients get. Clients do not retry these errors.
type refusal struct {
	code int16
	group.Problem
}

var (
	refusedForACL = refusal{kerr.GroupAuthorizationFailed.Code, group.Problem{
		Cause: "the upstream cluster denies the sidecars access to the group",
		Hint:  ACLHint + "; " + api.OffHint,
	}}
	refusedForLogin = refusal{kerr.GroupAuthorizationFailed.Code, group.Problem{
		Cause: "the upstream cluster requires a login and the sidecar has none",
		Hint:  api.LoginHint + "; " + api.OffHint,
	}}
	refusedForID = refusal{kerr.InvalidGroupID.Code, group.Problem{
		Cause: fmt.Sprintf("the sidecars cannot import a group whose id is empty or longer than %d bytes", maxImportedID),
		Hint: "choose another group.id, and copy the offsets to it with " +
			"'offset-sidecar groups clone --bootstrap BROKER OLD NEW --execute'; " + api.OffHint,
	}}
)

// WhyNotImportable returns why a group with this id is refused unless its mode is Off, or nil.
func WhyNotImportable(id string) *group.Problem {
	if isImportableID(id) {
		return nil
	}
	return new(refusedForID.Problem)
}

// refusalOf returns why a local group is not served, or nil. The entry may be nil.
func (m *Machine) refusalOf(e *entry, id string) *refusal {
	var why *refusal
	switch {
	case !isImportableID(id):
		why = &refusedForID
	case e.isDenied() && api.NeedsLogin(e.obstacle.err):
		why = &refusedForLogin
	case e.lacksACL() && m.cfg.RequireImport:
		why = &refusedForACL
	}

	if why == nil || m.modeOf(id) == Off {
		return nil
	}
	return why
}

// isRefused reports whether a request joins a refused group, or uses its offsets. The entry may be nil.
func (m *Machine) isRefused(e *entry, id string, req kmsg.Request) bool {
	return m.refusalOf(e, id) != nil && intentOf(req) != noIntent && !m.state.UsesOnlyLocalTopic(req, m.cfg.Topics)
}

// refuse decides on a request for which isRefused is true. The entry may be nil.
func (m *Machine) refuse(e *entry, id string) Decision {
	if e != nil {
		e.obstacle.askedAt = m.now
	}

	why := m.refusalOf(e, id)
	return Decision{Verdict: Reject, Code: why.code, Reason: group.RejectOther, Problem: why.Problem}
}

// DeniedTopics returns the topics in which a group's commits are refused, because the sidecars lack the ACL to write
// them upstream. The offsets that were rejected are retried, which shows when it is granted. The caller must not modify
// the result.
func (m *Machine) DeniedTopics(id string) []string {
	e := m.entries[id]
	if e == nil || !m.cfg.RequireImport {
		return nil
	}
	return e.sync.denied
}
