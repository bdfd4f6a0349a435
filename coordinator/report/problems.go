package report

import (
	"fmt"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
)

// findProblems runs all checks. Their order is the order of severity. impaired reports whether a problem may keep the
// group from consuming.
func (r *Report) findProblems() (p problems, impaired bool) {
	if r.Direct {
		return r.findDirectProblems()
	}

	// The whole group may be unable to consume.
	r.checkConflict(&p)
	if r.DiskFull {
		p.add("The active sidecar's disk is full, or its data directory is gone, so commits and joins fail.")(
			"free some space in its data directory, or restart it if its log says that the directory is gone: " +
				"'offset-sidecar members' shows which sidecar is active")
	}
	if len(r.Outage) > 0 {
		p.add(r.Outage[0], r.Outage[1:]...)
	}
	r.checkMigration(&p)
	r.checkTransactionalAccess(&p)
	r.checkRefusals(&p, r.blocksTransactions)
	// Some partitions are not being consumed, or not fast enough.
	r.checkTransactions(&p)
	r.checkSeeks(&p)
	r.checkFailures(&p)
	r.checkFailedStarts(&p)
	r.checkRebalance(&p)
	r.checkMembers(&p)
	if r.UsedBy == "" && !r.Held { // otherwise the offsets in the report are not the group's position
		r.checkStall(&p)
		r.checkStatus(&p)
		r.checkOpenTransactions(&p)
		r.checkOutOfRange(&p)
	}
	r.checkRefusals(&p, func(f Refusal) bool { return !r.blocksTransactions(f) && !r.hasOutlived(f) })
	r.checkPauses(&p)
	r.checkAdoption(&p)
	impaired = len(p) > 0
	// The group is consuming, but needs attention.
	r.checkUnreadableControl(&p)
	r.checkLimit(&p)
	r.checkBacklog(&p)
	r.checkUnadopted(&p)
	r.checkRefusals(&p, r.hasOutlived)
	r.checkOverwrite(&p)
	r.checkMirroring(&p)
	if r.Parked != "" {
		p.add("Consumers that bypass the sidecars are waiting for partitions: " + r.Parked + ".")
	}
	if r.MigrationError != "" {
		add := p.add("The group's last migration failed: " + strings.TrimSuffix(r.MigrationError, ".") + ".")
		if r.Reason == ReasonMembers {
			add("the sidecars try again every %.0f minutes; to try now, run", ownership.DeniedFor.Minutes()).
				with(r.migrate("adopt"))
		} else if r.isLocal() {
			add("to try again, run").with(r.migrate("handover"))
		}
	}
	if r.UpstreamError != "" {
		p.add("The group's upstream state could not be fetched: " + strings.TrimSuffix(r.UpstreamError, ".") + ".")
	}
	r.checkPastRebalances(&p)
	r.checkMissingTopics(&p)
	r.checkUnassignedMembers(&p)
	return p, impaired
}

// isLocal reports whether the sidecars own the group and it is not migrating.
func (r *Report) isLocal() bool { return r.Home == ownership.Local.String() }

// isUpstream reports whether the upstream cluster owns the group and it is not migrating.
func (r *Report) isUpstream() bool { return r.Home == ownership.Upstream.String() }

// describesUpstream reports whether the group's members and offsets are upstream, as they also are during an adoption
// and at the end of a handover.
func (r *Report) describesUpstream() bool {
	return r.isUpstream() || r.Home == ownership.Adopting.String() || r.Home == ownership.Vacating.String()
}

// conflictSummary returns why the sidecars do not serve the group. verdict is "" if they serve or relay it.
func (r *Report) conflictSummary() (verdict, detail string) {
	switch {
	case r.Held:
		return "Other sidecars have claimed this group in the upstream cluster.",
			fmt.Sprintf("Either they belong to another sidecar cluster, or they were killed and lost their data, "+
				"in which case their claim expires at most %v after they stopped.", ownership.ClaimSession)
	case !r.isLocal():
		return "", ""
	case r.Refused != "":
		return "Consumers cannot join this group through a sidecar: " + r.Refused + ".", ""
	case r.Occupied:
		return "The group has members that bypass the sidecars and connect directly to the upstream cluster.",
			"The sidecars will not serve it until they leave, because two consumers could get the same partition."
	case r.UsedBy != "":
		return "The group's consumers connect directly to the upstream cluster, so the offsets in the sidecars may " +
			"be outdated.", ""
	case r.Waiting:
		return "The sidecars cannot serve this group yet.", ""
	}
	return "", ""
}

func (r *Report) hasConflict() bool {
	verdict, _ := r.conflictSummary()
	return verdict != ""
}

// checkConflict reports a group that the sidecars do not serve.
func (r *Report) checkConflict(p *problems) {
	verdict, detail := r.conflictSummary()
	if verdict == "" {
		return
	}
	details := []string{detail}
	if r.UsedBy != "" {
		details = append(details, "Its upstream members are "+r.UsedBy+".")
	}
	if !r.SeenAt.IsZero() && r.ago(r.SeenAt) >= ownership.ClaimSession {
		details = append(details, "They were last seen upstream "+r.formatSince(r.SeenAt)+
			" ago; the sidecars check again when a client uses the group.")
	}
	add := p.add(verdict, details...)
	r.adviseOnDirectMembers(add)
	if r.HeldBy != "" {
		add("the claim is held by %s", r.HeldBy)
	}
	if r.HeldHint != "" {
		add("%s", r.HeldHint)
	}
	if r.Trouble != "" {
		add("%s", r.Trouble)
	}
}

// adviseOnDirectMembers adds advice if the group has members that bypass the sidecars.
func (r *Report) adviseOnDirectMembers(add adviceFunc) {
	if r.Occupied && !r.Held {
		add("stop the consumers that connect to the upstream cluster directly, or migrate them one at a time, " +
			"starting with").with(r.Address.Migration("adopt").With("--check").ForGroups(r.Group))
	}
}

// checkMigration reports an unfinished migration, during which members may have no partitions.
func (r *Report) checkMigration(p *problems) {
	if r.isLocal() || r.isUpstream() {
		return
	}
	awaits := ""
	if r.Awaits != "" {
		awaits = "The migration is waiting for " + r.Awaits + "."
	}
	add := p.add(r.migrationSummary(), awaits)
	r.adviseOnDirectMembers(add)
	if r.Home == ownership.Adopting.String() && r.Awaits != "" && r.Awaits != ownership.AwaitsUpstream {
		add("members that have left the upstream group read nothing until the remaining members leave it too; " +
			"stop any that connect directly, or connect them to a sidecar; to cancel, run").with(r.migrate("handover"))
	}
}

const missingACL = "the sidecar lacks the Read ACL or the Describe ACL on this group in the upstream cluster"

// checkTransactionalAccess reports a group whose offsets live upstream, where the sidecars are denied access to them.
func (r *Report) checkTransactionalAccess(p *problems) {
	if r.Reason != ReasonTransactions || !r.Denied {
		return
	}
	add := p.add("The group's transactional commits and offset fetches are rejected, because its offsets are in the " +
		"upstream cluster, which denies the sidecar access.")
	if r.NoLogin {
		add(api.LoginHint)
	} else {
		add(missingACL + ": " + ownership.ACLHint)
	}
}

// checkMirroring reports offsets that do not reach the upstream cluster.
func (r *Report) checkMirroring(p *problems) {
	if r.Trouble != "" && !r.hasConflict() {
		add := p.add("The group's offsets are not in sync with the upstream cluster.")
		add("%s", r.Trouble)
	}
	if r.Unprotected != "" && !r.Denied && !r.hasConflict() {
		add := p.add("The group is not claimed upstream, so a consumer that bypasses the sidecars could read the " +
			"same partitions.")
		if r.Trouble == "" {
			add("why it is not claimed: %s", r.Unprotected)
		}
	}
	if r.Reason == ReasonTransactions || r.Waiting { // see checkTransactionalAccess and checkConflict
		return
	}
	if r.NoLogin {
		p.add("The group's offsets are not mirrored, because the sidecar has no upstream login.")(api.LoginHint)
	} else if r.Denied {
		add := p.add("The group's offsets are not mirrored, because the sidecar lacks an upstream ACL.")
		add(missingACL + ", so its offsets are stored only in the sidecars: " + ownership.ACLHint +
			"; mirroring resumes within 10 minutes, or sooner while the group has members; until then, " +
			"consumers may start from auto.offset.reset, and those that bypass the sidecars are not kept out")
	}
}

// summarize returns the sentences for the problems, followed by those for the group's state.
func (r *Report) summarize(all problems) (sentences []string) {
	for _, p := range all {
		sentences = append(append(sentences, p.verdict), p.details...)
	}
	return withoutEmpty(slices.Concat(sentences, r.stateSummary(len(all) == 0), r.notStartedSummary(), r.seekSummary(),
		[]string{r.lastRecordSummary(), LagNote(r.Activity), r.exclusiveSummary(), r.measuringSummary()}))
}
