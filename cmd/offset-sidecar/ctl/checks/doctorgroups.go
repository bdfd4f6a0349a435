package checks

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/upstream"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/urfave/cli/v2"
)

// DoctorFlags are the flags of 'doctor' that are not settings.
var DoctorFlags = []cli.Flag{&cli.StringSliceFlag{
	Name:        "group",
	Usage:       "check the ACLs for the application's group `GROUP`; may be repeated",
	DefaultText: "the groups of the running sidecar and those named in --upstream-offsets",
}}

const grantGroupRead = "grant Read on the application's groups (kafka-acls.sh --add --allow-principal User:NAME " +
	"--operation Read --resource-pattern-type prefixed --group PREFIX; without a login NAME is ANONYMOUS)"

// checkGroups checks the prerequisites of --upstream-offsets: group ACLs, and no direct consumers in the groups.
func (d *doctor) checkGroups(ctx context.Context) {
	if !d.config.Mirror.Modes.Any() {
		d.ok("groups", "no group ACLs are needed (--upstream-offsets off)")
		return
	}
	listed, _, err := d.kafka.Groups(ctx, func(what string, why error) {
		d.warn("groups", "", "cannot list %s: %v", what, why)
	})
	if err != nil {
		d.warn("groups", "", "%v", err)
	}
	running := d.runningGroups()
	if err := d.checkGroupACLs(ctx, slices.Collect(maps.Keys(running)), listed.Groups()); err != nil {
		fix := "check the broker's log"
		if api.IsCoordinatorMoving(err) {
			fix = "if the broker has just started, wait a minute; otherwise check its log: " +
				"offsets.topic.replication.factor may exceed the number of brokers"
		}
		d.warn("groups", fix,
			"the upstream group coordinator is unavailable, so new groups wait for their offsets to be imported: %v",
			d.kafka.WrapErr("describing groups", err))
		return
	}
	d.checkUpstreamMembers(ctx, listed, running)
}

// checkGroupACLs fails if the login may not read a group of the application. If none is known, it fails unless the
// login may read some group: a listed one, or one that is named after --cluster or a pattern of --upstream-offsets.
func (d *doctor) checkGroupACLs(ctx context.Context, running, listed []string) error {
	known, guessed := slices.Concat(d.groups, running), append(listed, d.config.Cluster)
	for _, rule := range d.config.Mirror.Modes.Rules {
		if strings.ContainsAny(rule.Pattern, "*?") {
			guessed = append(guessed, rule.Pattern) // it matches itself, and so does an ACL on its prefix
		} else {
			known = append(known, rule.Pattern)
		}
	}
	needsNoACL := func(id string) bool {
		return d.config.Mirror.Modes.Of(id) == ownership.Off || strings.HasPrefix(id, settings.InternalGroupPrefix)
	}
	known, guessed = slices.DeleteFunc(known, needsNoACL), slices.DeleteFunc(guessed, needsNoACL)
	for _, id := range known {
		if why := ownership.WhyNotImportable(id); why != nil {
			d.fail("groups", why.Hint, "the group %.40q is refused: %s", id, why.Cause)
		}
	}
	known = slices.DeleteFunc(known, func(id string) bool { return ownership.WhyNotImportable(id) != nil })
	if len(known) > 0 {
		access := checkGroupAccess(ctx, d.kafka, known...)
		if len(access.denied) > 0 {
			d.fail("groups", grantGroupRead+"; "+api.OffHint, "the sidecar has no Read ACL on %s: %s",
				phrase.ShortList(access.denied, " and "), d.deniedGroupEffect())
		} else if access.err == nil {
			d.ok("groups", "the sidecar may read %s", phrase.ShortList(access.readable, " and "))
		}
		return access.err
	}
	access := checkGroupAccess(ctx, d.kafka, guessed...)
	if len(access.readable) > 0 {
		d.ok("groups", "the sidecar may read groups such as %s; check particular ones with --group", access.readable[0])
	} else if access.err == nil {
		d.fail("groups", grantGroupRead+"; if the ACLs are for groups that do not exist yet, name them with --group",
			"found no group on which the sidecar has the Read ACL; without it, %s", d.deniedGroupEffect())
	}
	return access.err
}

// deniedGroupEffect returns what happens to a group without its ACL.
func (d *doctor) deniedGroupEffect() string {
	if d.config.Mirror.RequireImport {
		return "the group's clients get GROUP_AUTHORIZATION_FAILED"
	}
	return "with --require-import=false, a group starts without its upstream offsets and may skip records"
}

// maxDirectGroups ends the search for direct consumers, which other teams may have in thousands of groups.
const maxDirectGroups = 20

// checkUpstreamMembers looks for upstream groups that have direct consumers or are claimed by a sidecar cluster.
func (d *doctor) checkUpstreamMembers(ctx context.Context, listed kadm.ListedGroups, relayed map[string]bool) {
	var used []string
	var unchecked string
	claimants := map[string]int{}
	for _, name := range listed.Groups() {
		if len(used) == maxDirectGroups {
			unchecked = "; the check has stopped after these, so name your own with 'adopt --check'"
			break
		}

		entry := listed[name]
		mode := d.config.Mirror.Modes.Of(name)
		isInternal := strings.HasPrefix(name, settings.InternalGroupPrefix)
		mayHaveConsumers := entry.ProtocolType == "consumer" && entry.State != "Empty" && entry.State != "Dead"
		canConflict := mode != ownership.Off && mode != ownership.Passthrough && !relayed[name]
		if isInternal || !mayHaveConsumers || !canConflict {
			continue
		}

		members, err := d.kafka.Members(ctx, listed[name])
		claims := remote.ClaimingClusters(members)
		for _, cluster := range slices.Compact(claims) { // a group has two placeholders during a failover
			_, namespace, _ := strings.Cut(members[0].ClientID, ";namespace=")
			if namespace, _, _ = strings.Cut(namespace, ";"); namespace != "" && d.config.Namespace != "" &&
				namespace != d.config.Namespace {
				cluster += " in namespace " + namespace
			}
			claimants[cluster]++
		}
		if err == nil && len(members) > len(claims) {
			used = append(used, name)
		}
	}
	for _, cluster := range slices.Sorted(maps.Keys(claimants)) {
		if cluster == d.config.Cluster {
			d.ok("groups", "%s claimed upstream by this sidecar cluster", phrase.Quantity(claimants[cluster], "group"))
		} else {
			d.warn("groups",
				"do not share a group between sidecar clusters: only the first one to claim it serves it",
				"%s claimed upstream by sidecar cluster %s", phrase.Quantity(claimants[cluster], "group"), cluster)
		}
	}
	if len(used) > 0 {
		d.warn("groups", "connect those consumers to sidecars; "+
			phrase.NewCommand("adopt").With(d.upstreamArgs...).With("--check", used[0]).Inline()+" shows how",
			"the sidecars cannot own groups that have consumers connected directly to the upstream cluster: %s%s",
			phrase.ShortList(used, " and "), unchecked)
	} else if len(claimants) == 0 {
		d.ok("groups", "no visible group has direct consumers upstream")
	}
}

// runningGroups returns the running sidecar's groups, and whether it relays each of them upstream. A relayed group's
// upstream members may be connected through a sidecar.
func (d *doctor) runningGroups() map[string]bool {
	relayed := map[string]bool{}
	if d.sidecarStatus == nil || d.sidecarStatus.Cluster != d.config.Cluster {
		return relayed
	}
	var all report.List
	if admin.FetchJSON(d.config.Net, d.config.Admin.Admin, "/groups?format=json", &all) == nil {
		for _, g := range all.Groups {
			relayed[g.Group] = g.Home != ownership.Local.String()
		}
	}
	return relayed
}

// checkElections checks the upstream topic and the lease, which --bootstrap-arbiter needs to start a cluster and
// --auto-recover to recover one.
func (d *doctor) checkElections(ctx context.Context) {
	report, effect := d.fail, "--bootstrap-arbiter cannot start the cluster"
	switch {
	case d.config.Peers.Arbiter:
	case d.config.Peers.AutoRecover:
		report, effect = d.warn, "--auto-recover cannot recover the cluster"
	default:
		return
	}
	// Like a sidecar, use the unscoped name if the scoped one is refused.
	check := func(isRefused func(error) bool, try func(name string) error) (name string, err error) {
		unscoped := settings.InternalGroupPrefix + d.config.Cluster
		name = strings.TrimSuffix(unscoped+"."+d.config.Identity("").Scope(), ".")
		if err = try(name); isRefused(err) && name != unscoped && try(unscoped) == nil {
			return unscoped, nil
		}
		return name, err
	}
	topic, err := check(upstream.IsTopicRefused, func(name string) error {
		return upstream.CheckElectionTopic(ctx, d.kafka.Raw.Client, name)
	})
	if err != nil {
		report("arbiter", "", "%s: topic %s: %v", effect, topic, err)
	} else {
		d.ok("arbiter", "the sidecar can use the topic %s", topic)
	}

	effect += " after its sidecars are lost"
	if !d.config.Mirror.Modes.Any() {
		report("lease", "use --bootstrap-expect instead", "%s: with --upstream-offsets off, they have no lease", effect)
		return
	}
	isDenied := func(err error) bool { return errors.Is(err, mirror.ErrLeaseDenied) }
	group, err := check(isDenied, func(name string) error {
		return mirror.CheckLeaseACLs(ctx, d.kafka.Raw.Client, name)
	})
	switch {
	case isDenied(err):
		report("lease", "", "%s: %v", effect, err)
	case err != nil:
		d.warn("lease", "", "%v", d.kafka.WrapErr("describing group "+group, err))
	default:
		d.ok("lease", "the sidecar can use the group %s", group)
	}
}
