package migrate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/checks"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

// upstreamProbeTimeout must be below the default --commit-timeout. Otherwise the sidecar would return an error code
// before the probe times out.
const upstreamProbeTimeout = 3 * time.Second

// checkAdoptable runs the checks before an adoption, and drops the groups that fail them. It returns notices by group,
// to be printed if the sidecars accept the group.
func (m *migration) checkAdoptable(ctx context.Context) (notices map[string]string, err error) {
	owners, _ := m.client.Owners(ctx, m.groups...) // the migration reports the errors
	if err := checkUpstreamResponds(ctx, m.client.Kafka, m.groups, owners); err != nil {
		return nil, err
	}
	listed, complete, err := findGroups(ctx, m.client.Kafka, m.groups, owners)
	if err != nil {
		return nil, err
	}
	notices = map[string]string{}
	m.groups = slices.DeleteFunc(m.groups, func(id string) bool {
		group, known := listed[id]
		if kind := group.ProtocolType; checks.IsUpstreamOnly(kind) {
			m.refuse(id, fmt.Errorf("group %s: %s", phrase.Group(id), checks.UpstreamOnlyReason(kind)))
			return true
		}
		if !known {
			notice, ok := m.checkUnusedGroup(ctx, id, listed, complete)
			if !ok {
				m.notify(id, id+": "+notice) // at once, because the migration may take long
				m.refuse(id, fmt.Errorf("group %s is not ready to be migrated", phrase.Group(id)))
				return true
			}
			notices[id] = notice
		}
		return false
	})
	return notices, nil
}

// checkUnusedGroup runs 'adopt --check' on a group that the sidecars do not list, and returns a notice or "". ok is
// false if the check fails because of the group's upstream members or type, or because a complete list lacks it.
func (m *migration) checkUnusedGroup(
	ctx context.Context, id string, listed kadm.ListedGroups, complete bool,
) (notice string, ok bool) {
	var status *checks.AdoptionStatus
	config, err := checks.ConfigWithUpstream(m.c)
	if err == nil {
		status, err = checks.Adoption(ctx, config, m.client, id)
	}
	if err != nil {
		// The group may well have been used: during an outage, the list omits groups that upstream owns.
		return "cannot check group " + id + " upstream: " + err.Error(), true
	}

	isUnknownEverywhere := status.NotFound && complete
	isCertain := len(status.Members) > 0 || checks.IsUpstreamOnly(status.Protocol) || isUnknownEverywhere
	switch {
	case !status.OK && isCertain:
		return status.Verdict, false
	case status.DescribeDenied: // the list omits it even if it has been used
		return hiddenNotice(id), true
	case !complete:
		return "", true
	}
	return unusedNotice(id) + ". Ready to migrate? " + status.Verdict + phrase.DidYouMean(id, listed.Groups()), true
}

// findUnusedGroups returns a notice for each group of a handover that the sidecars do not know. If the upstream
// cluster does not know it either, the command fails, because the group that was meant stays with the sidecars.
func (m *migration) findUnusedGroups(ctx context.Context) (notices map[string]string) {
	notices, m.unused = map[string]string{}, map[string]bool{}
	listed, complete, _ := findGroups(ctx, m.client.Kafka, m.groups, m.owners) // on error, there is just no notice
	for _, id := range m.groups {
		switch _, known := listed[id]; {
		case known || !complete:
		case isHidden(ctx, m.client.Kafka, id):
			notices[id] = hiddenNotice(id)
		default:
			m.unused[id] = true
			if described, err := lookup.Describe(ctx, m.client.Kafka.Raw, id); err == nil && described.Type == api.NoGroup {
				m.refuse(id, fmt.Errorf("group %s exists nowhere; check its spelling", phrase.Group(id)))
			}
			notices[id] = unusedNotice(id) + phrase.DidYouMean(id, listed.Groups())
		}
	}
	return notices
}

func unusedNotice(id string) string {
	return "the sidecars have no record of group " + id
}

func hiddenNotice(id string) string {
	return "warning: cannot check group " + id + " without the Describe ACL on it; the sidecars need that ACL too"
}

// checkUpstreamResponds describes the first group that is upstream or migrating, and returns an error if that times
// out. Without it, adopt would wait for several timeouts before it fails.
func checkUpstreamResponds(ctx context.Context, k *remote.Kafka, groups []string, owners sidecars.Owners) error {
	i := slices.IndexFunc(groups, func(id string) bool {
		return owners[id].Home != "" && owners[id].Home != sidecars.OwnerSidecars
	})
	if i < 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, upstreamProbeTimeout)
	defer cancel()
	if _, err := k.DescribeGroups(ctx, groups[i]); err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return fmt.Errorf("%s: group %s: the upstream cluster is not responding, so no group can be adopted: "+
			"no response within %v", k.Label, phrase.Group(groups[i]), upstreamProbeTimeout)
	}
	return nil
}

// findGroups returns just the given groups if they all have an owner and exist, and otherwise calls Groups. It
// avoids the full list because that waits for every broker.
func findGroups(
	ctx context.Context, k *remote.Kafka, groups []string, owners sidecars.Owners,
) (listed kadm.ListedGroups, complete bool, err error) {
	listed = kadm.ListedGroups{}
	for _, id := range groups {
		if owners[id].Home == "" || !groupExists(ctx, k, id) {
			return k.Groups(ctx, nil)
		}
		listed[id] = kadm.ListedGroup{Group: id}
	}
	return listed, true, nil
}

// groupExists reports whether a classic or KIP-848 group exists. It reports false on any error.
func groupExists(ctx context.Context, k *remote.Kafka, id string) bool {
	ctx, cancel := context.WithTimeout(ctx, upstreamProbeTimeout)
	defer cancel()
	classic, _ := k.DescribeGroups(ctx, id)
	if g, ok := classic[id]; ok && g.Err == nil && g.State != report.DeadState {
		return true
	}
	kip848, _ := k.DescribeConsumerGroups(ctx, id)
	g, ok := kip848[id]
	return ok && g.Err == nil
}

// isHidden reports whether ACLs keep a group out of the list of groups.
func isHidden(ctx context.Context, k *remote.Kafka, id string) bool {
	ctx, cancel := context.WithTimeout(ctx, upstreamProbeTimeout)
	defer cancel()
	_, err := k.DescribeGroups(ctx, id)
	return errors.Is(err, kerr.GroupAuthorizationFailed)
}
