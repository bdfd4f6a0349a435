package ctl

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/upstream"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/urfave/cli/v2"
)

// DoctorFlags are the flags of 'doctor' that are not settings.
var DoctorFlags = []cli.Flag{&cli.StringSliceFlag{
	Name:        "group",
	Usage:       "check the ACLs for the application's group `GROUP`; may be repeated",
	DefaultText: "the groups of the running sidecar and those named in --upstream-offsets",
}}

const grantGroupRead = "grant Read on the application's groups (kafka-acls.sh --add --allow-principal User:NAME " +
	"--operation Read --resource-pattern-type prefixed --group PREFIX; without a login NAME is ANONYMOUS), " +
	"or set --upstream-offsets off for them"

// checkGroups checks the prerequisites of --upstream-offsets: group ACLs, and no direct consumers in the groups.
func (d *doctor) checkGroups(ctx context.Context) {
	if !d.config.Mirror.Modes.Any() {
		d.ok("groups", "no group ACLs are needed (--upstream-offsets off)")
		return
	}
	var failedBrokers skipped
	listed, _, err := d.kafka.listGroups(ctx, &failedBrokers)
	if err != nil {
		d.warn("groups", "", "%v", err)
	}
	for _, broker := range failedBrokers {
		d.warn("groups", "", "cannot list %s: %s", broker.what, broker.why)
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
			d.kafka.wrapErr("describing groups", err))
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
	if len(known) > 0 {
		readable, denied, err := d.kafka.readableGroups(ctx, known)
		if len(denied) > 0 {
			d.fail("groups", grantGroupRead, "the sidecar has no Read ACL on %s: %s",
				phrase.ShortList(denied, " and "), deniedGroupEffect)
		} else if err == nil {
			d.ok("groups", "the sidecar may read %s", phrase.ShortList(readable, " and "))
		}
		return err
	}
	readable, _, err := d.kafka.readableGroups(ctx, guessed)
	if len(readable) > 0 {
		d.ok("groups", "the sidecar may read groups such as %s; check particular ones with --group", readable[0])
	} else if err == nil {
		d.fail("groups", grantGroupRead+"; if the ACLs are for groups that do not exist yet, name them with --group",
			"found no group on which the sidecar has the Read ACL; without it, %s", deniedGroupEffect)
	}
	return err
}

const deniedGroupEffect = "a group starts without its upstream offsets and may skip records, " +
	"or with --require-import does not start"

// readableGroups sorts groups by whether the login has the Read ACL on them. They need not exist.
func (k *kafkaClient) readableGroups(ctx context.Context, ids []string) (readable, denied []string, err error) {
	req := kmsg.NewPtrDescribeGroupsRequest()
	req.Groups, req.IncludeAuthorizedOperations = slices.Compact(slices.Sorted(slices.Values(ids))), true
	for _, shard := range k.raw.RequestSharded(ctx, req) {
		if errors.Is(shard.Err, kerr.GroupAuthorizationFailed) { // by FindCoordinator
			denied = append(denied, shard.Req.(*kmsg.DescribeGroupsRequest).Groups...)
			continue
		} else if shard.Err != nil {
			err = shard.Err
			continue
		}
		for _, g := range shard.Resp.(*kmsg.DescribeGroupsResponse).Groups {
			switch code := kerr.ErrorForCode(g.ErrorCode); {
			case errors.Is(code, kerr.GroupAuthorizationFailed),
				g.AuthorizedOperations > 0 && g.AuthorizedOperations&(1<<kmsg.ACLOperationRead) == 0:
				denied = append(denied, g.Group)
			case code == nil, errors.Is(code, kerr.GroupIDNotFound):
				readable = append(readable, g.Group)
			default:
				err = code
			}
		}
	}
	slices.Sort(readable)
	slices.Sort(denied)
	return readable, denied, err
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
		return upstream.CheckDecisionTopic(ctx, d.kafka.raw, name)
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
	group, err := check(isDenied, func(name string) error { return mirror.CheckLeaseACLs(ctx, d.kafka.raw, name) })
	switch {
	case isDenied(err):
		report("lease", "", "%s: %v", effect, err)
	case err != nil:
		d.warn("lease", "", "%v", d.kafka.wrapErr("describing group "+group, err))
	default:
		d.ok("lease", "the sidecar can use the group %s", group)
	}
}
