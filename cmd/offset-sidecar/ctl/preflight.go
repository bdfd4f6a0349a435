package ctl

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/coordinator/router"
	"github.com/offset-sidecar/offset-sidecar/phrase"
	"github.com/twmb/franz-go/pkg/kadm"
)

// upstreamProbeTimeout must be below the default --commit-timeout. Otherwise the sidecar would return an error code
// before the probe times out.
const upstreamProbeTimeout = 3 * time.Second

// preflight runs the checks before a migration, and drops the groups that cannot be adopted. It returns notices by
// group, to be printed if the sidecars accept the group.
func (m *migration) preflight(ctx context.Context) (notices map[string]string, err error) {
	listed, complete, err := m.findGroups(ctx)
	if err != nil && m.to == ownerSidecars { // a handover does not depend on the list
		return nil, err
	}
	notices = map[string]string{}
	var accepted []string
	for _, id := range m.groups {
		if m.to == ownerSidecars {
			var refused error
			if notices[id], refused = m.checkAdoptable(ctx, id, listed, complete); refused != nil {
				m.refused = errors.Join(m.refused, refused)
				continue
			}
		} else if _, known := listed[id]; !known && complete {
			notices[id] = unusedNotice(id) + phrase.DidYouMean(id, listed.Groups())
		}
		accepted = append(accepted, id)
	}
	m.groups = accepted
	return notices, nil
}

func unusedNotice(id string) string {
	return "group " + id + " has not been used through a sidecar yet"
}

// findGroups returns just the migration's groups if they all exist, and otherwise calls listGroups. It avoids the full
// list because that waits for every broker.
func (m *migration) findGroups(ctx context.Context) (listed kadm.ListedGroups, complete bool, err error) {
	owners, _ := m.kafka.requestOwners(ctx, m.to, m.groups, true) // the migration itself reports the errors
	listed, missing := kadm.ListedGroups{}, false
	for _, id := range m.groups {
		if owners[id] == "" || missing && owners[id] == ownerSidecars { // a probe would show nothing new
			missing = true
			continue
		}
		exists, timedOut := m.kafka.probeGroup(ctx, id)
		if timedOut && owners[id] != ownerSidecars {
			return nil, false, fmt.Errorf("%s: group %s: the upstream cluster is not responding, so no group can be "+
				"adopted: no response within %v", m.kafka.label, phrase.Group(id), upstreamProbeTimeout)
		}
		listed[id], missing = kadm.ListedGroup{Group: id}, missing || !exists
	}
	if missing {
		return m.kafka.listGroups(ctx, &skipped{})
	}
	return listed, true, nil
}

// probeGroup reports whether a classic or KIP-848 group exists. exists is false on any error.
func (k *kafkaClient) probeGroup(ctx context.Context, id string) (exists, timedOut bool) {
	ctx, cancel := context.WithTimeout(ctx, upstreamProbeTimeout)
	defer cancel()
	classic, _ := k.DescribeGroups(ctx, id)
	if g, ok := classic[id]; ok && g.Err == nil && g.State != report.DeadState {
		return true, false
	}
	kip848, _ := k.DescribeConsumerGroups(ctx, id)
	if g, ok := kip848[id]; ok && g.Err == nil {
		return true, false
	}
	return false, errors.Is(ctx.Err(), context.DeadlineExceeded)
}

// checkAdoptable returns an error for a share or streams group, and for one that the sidecars have never served and
// that fails 'adopt --check' because of its members or its name. Otherwise it returns a notice, or "".
func (m *migration) checkAdoptable(
	ctx context.Context, id string, listed kadm.ListedGroups, complete bool,
) (notice string, refused error) {
	switch group, known := listed[id]; {
	case group.ProtocolType == report.ReasonShare, group.ProtocolType == report.ReasonStreams:
		return "", fmt.Errorf("group %s: %s", phrase.Group(id), upstreamOnlyReason(group.ProtocolType))
	case known && m.kafka.isTransactional(ctx, id):
		return fmt.Sprintf("warning: group %s commits offsets in transactions. %s.", id, transactionalWarning), nil
	case known:
		return "", nil
	}
	var status *AdoptionStatus
	config, err := configWithUpstream(m.c)
	if err == nil {
		status, err = checkAdoption(ctx, config, m.kafka, id)
	}
	switch {
	case err != nil: // it may well have been used: during an outage, the list omits groups that upstream owns
		return "cannot check group " + id + " upstream: " + err.Error(), nil
	case !status.OK && (len(status.Members) > 0 || status.NotFound && complete):
		return "", fmt.Errorf("%s: %s", phrase.Group(id), phrase.Escape(status.Verdict))
	case !complete:
		return "", nil
	}
	return unusedNotice(id) + ". Ready to migrate? " + status.Verdict + phrase.DidYouMean(id, listed.Groups()), nil
}

// upstreamOnlyReason explains why a group of the given type, share or streams, cannot be adopted.
func upstreamOnlyReason(groupType string) string {
	return "only the upstream cluster can coordinate a " + groupType + " group; " +
		"its members can still connect through a sidecar"
}

// transactionalWarning describes the effect of adopting a transactional group in release f95a1aa. Later sidecars keep
// such a group, and never report it as transactional.
const transactionalWarning = "If it is adopted, its next transaction migrates it back to the upstream cluster; " +
	"each migration causes a rebalance and aborts any open transaction"

// isTransactional reports whether the upstream cluster owns the group because it commits offsets in transactions.
func (k *kafkaClient) isTransactional(ctx context.Context, id string) bool {
	resp, err := router.HomesRequest(ownerSidecars, []string{id}, true).RequestWith(ctx, k.raw)
	return err == nil && len(resp.Resources) == 1 && router.ParseOwnership(resp.Resources[0].ErrorMessage).Transactional
}
