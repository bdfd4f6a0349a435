package checks

import (
	"context"
	"maps"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
)

// checkPauses checks the ACL for the groups in which the sidecars save the pauses of mirrored groups.
func (d *doctor) checkPauses(ctx context.Context) {
	mirrors := func(id string) bool { return d.config.Mirror.Modes.Of(id) >= ownership.MirrorOffsets }

	// Without a known group, any id shows whether there is an ACL on the prefix.
	ids := slices.Concat(d.groups, slices.Sorted(maps.Keys(d.runningGroups())))
	if len(ids) == 0 {
		ids = []string{d.config.Cluster}
		for _, rule := range d.config.Mirror.Modes.Rules {
			ids = append(ids, rule.Pattern)
		}
	}

	var own []string
	for _, id := range ids {
		if mirrors(id) {
			own = append(own, lookup.PausesGroup(d.config.Cluster, id))
		}
	}
	if len(own) == 0 {
		return
	}

	// checkGroups has reported any other error.
	access := checkGroupAccess(ctx, d.kafka, own...)
	if len(access.denied) > 0 {
		d.warn("pauses", "grant Read on groups with the prefix "+settings.InternalGroupPrefix+d.config.Cluster,
			"a pause cannot be saved in Kafka, so 'groups pause' exits with 3: the sidecar has no Read ACL on the group %s",
			access.denied[0])
	} else if access.err == nil {
		d.ok("pauses", "the sidecar can save pauses in Kafka")
	}
}
