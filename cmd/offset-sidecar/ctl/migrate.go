package ctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/verb"
	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/router"
	"github.com/offset-sidecar/offset-sidecar/phrase"
	"github.com/twmb/franz-go/pkg/kerr"
)

const (
	migrationPollInterval = 250 * time.Millisecond
	slowMigrationAfter    = 10 * time.Second // when to print a hint
)

// errEmptyGroupID rejects the migration of the group "". Kafka lets clients commit to that group but not join it.
var errEmptyGroupID = errors.New(`group "": it does not move, as nobody can join a group without a name; 'offset-sidecar groups import --help' says how to take its offsets from one side to the other`)

// migrate returns a subcommand that migrates groups to the owner to, "here" or "upstream", and waits for the result. It
// works through any sidecar of the cluster.
func migrate(to string) func(*verb.Invocation) error {
	return func(c *verb.Invocation) error {
		if len(c.Args) == 0 {
			return exit.UsageError(fmt.Errorf("name a GROUP (see '%s --help')", c.CommandPath()))
		}
		var refused error // refusals do not stop the other groups
		groups := slices.DeleteFunc(slices.Clone(c.Args), func(group string) bool { return group == "" })
		if len(groups) < len(c.Args) {
			refused = errEmptyGroupID
		}
		if len(groups) == 0 {
			return refused
		}
		ctx, kafka, done, err := connectBootstrap(c)
		if err != nil {
			return err
		}
		defer done()
		var warnings []string
		if to == "here" {
			var stay error
			groups, warnings, stay = kafka.checkAdoptable(ctx, groups)
			if refused = errors.Join(refused, stay); len(groups) == 0 {
				return refused
			}
		}
		owners, err := kafka.requestOwners(ctx, to, groups, !c.Bool("execute"))
		if refused, groups = errors.Join(refused, err), acceptedGroups(groups, owners); len(groups) == 0 {
			return refused
		}
		for _, cost := range warnings {
			phrase.Fprintf(c.Stderr, "%s\n", cost)
		}
		if known, err := kafka.ListGroups(ctx); err == nil {
			for _, group := range groups {
				if _, exists := known[group]; !exists {
					phrase.Fprintf(c.Stderr, "%s%s\n", describeUnusedGroup(ctx, c, kafka, group), phrase.DidYouMean(group, known.Groups()))
				}
			}
		}
		origin := map[string]string{"here": "upstream", "upstream": "here"}[to]
		reported, started, hinted := map[string]string{}, time.Now(), false
		for {
			arrived := true
			for _, group := range slices.Sorted(slices.Values(groups)) {
				if arrived = arrived && owners[group] == to; reported[group] != owners[group] {
					if owners[group] == origin && reported[group] != "" && c.Bool("execute") {
						return fmt.Errorf("group %s: somebody has called it off, or it commits in transactions: it is at home %s again", phrase.Group(group), map[string]string{"here": "here", "upstream": "at the upstream"}[origin])
					}
					reported[group] = owners[group]
					phrase.Fprintf(c.Stdout, "%s: %s\n", group, owners[group])
				}
			}
			switch {
			case !c.Bool("execute"):
				phrase.Fprintf(c.Stdout, "Nothing was changed%s.\n", map[bool]string{false: "; --execute does it"}[arrived])
				return exit.PartialError(refused)
			case arrived:
				return exit.PartialError(refused)
			}
			if !hinted && time.Since(started) >= slowMigrationAfter && to == "here" {
				hinted = true
				phrase.Fprintf(c.Stderr, "Meanwhile its consumers behind the sidecars get no partitions: have those that are waited for connect to a sidecar, or stop them. "+
					"'offset-sidecar handover --execute %s' calls it off.\n", phrase.GroupArgs(slices.DeleteFunc(slices.Clone(groups), func(group string) bool { return owners[group] == to })...))
			}
			select {
			case <-ctx.Done():
				return errors.New("the sidecars go on with it")
			case <-time.After(migrationPollInterval):
			}
			switch next, err := kafka.requestOwners(ctx, to, groups, true); {
			case err == nil:
				owners = next
			case errors.Is(err, kerr.InvalidRequest): // a precondition failed during the migration, so the group keeps its owner
				if refused, groups, owners = errors.Join(refused, err), acceptedGroups(groups, next), next; len(groups) == 0 {
					return refused
				}
			case ctx.Err() == nil: // transient: the migration continues without us
				phrase.Fprintf(c.Stderr, "%v; asking again, the sidecars go on with it\n", err)
			}
		}
	}
}

// acceptedGroups returns the groups that have an entry in owners. Refused groups have none.
func acceptedGroups(groups []string, owners map[string]string) []string {
	return slices.DeleteFunc(slices.Clone(groups), func(group string) bool { _, exists := owners[group]; return !exists })
}

// checkAdoptable returns the groups that can be adopted, a warning for each transactional one, and an error for the
// share and streams groups, which must stay upstream.
func (k *kafkaClient) checkAdoptable(ctx context.Context, groups []string) (adoptable, warnings []string, err error) {
	listed, _, listErr := k.listGroups(ctx, &skipped{})
	if listErr != nil {
		return groups, nil, nil // the next request will report the error
	}
	for _, id := range groups {
		if kind := listed[id].ProtocolType; kind == coordinator.ReasonShare || kind == coordinator.ReasonStreams {
			err = errors.Join(err, fmt.Errorf("group %s: it is a %s group, which only your Kafka can serve: it stays at home there, and its members may use a sidecar as they are", phrase.Group(id), kind))
			continue
		}
		adoptable = append(adoptable, id)
		if k.isTransactional(ctx, id) {
			warnings = append(warnings, fmt.Sprintf("%s commits in transactions: %s.", id, transactionalWarning))
		}
	}
	return adoptable, warnings, err
}

// transactionalWarning describes the effect of adopting a transactional group.
const transactionalWarning = "adopted, it is here only until the next one, which takes it back to your Kafka; its members join again both times, and a transaction that is under way then is aborted"

// isTransactional reports whether the upstream cluster owns the group because it commits offsets in transactions.
func (k *kafkaClient) isTransactional(ctx context.Context, id string) bool {
	resp, err := router.HomesRequest("here", []string{id}, true).RequestWith(ctx, k.raw)
	return err == nil && len(resp.Resources) == 1 && router.ParseOwnership(resp.Resources[0].ErrorMessage).Transactional
}

// sidecarError is a Kafka error code with the sidecar's own message in place of the generic one.
type sidecarError struct {
	reason string
	code   error
}

func (e sidecarError) Error() string { return cmp.Or(e.reason, e.code.Error()) }
func (e sidecarError) Unwrap() error { return e.code }

// requestOwners returns each group's owner or migration state and, unless queryOnly is set, starts migrating the
// groups. Refused groups are reported in the error, and the map still holds the others.
func (k *kafkaClient) requestOwners(ctx context.Context, to string, groups []string, queryOnly bool) (owners map[string]string, refused error) {
	resp, err := router.HomesRequest(to, groups, queryOnly).RequestWith(ctx, k.raw)
	if err != nil {
		return nil, k.wrapErr("moving groups", err)
	}
	owners = map[string]string{}
	for _, r := range resp.Resources {
		text := ""
		if r.ErrorMessage != nil {
			text = *r.ErrorMessage
		}
		if err := kerr.ErrorForCode(r.ErrorCode); err != nil {
			// Kafka 4 rejects the configuration name, and older versions the resource type. A sidecar's errors have
			// other messages.
			if errors.Is(err, kerr.InvalidConfig) || errors.Is(err, kerr.InvalidRequest) && (text == "" || strings.Contains(text, "resource type")) {
				return nil, fmt.Errorf("%s is a Kafka, and no sidecar: --bootstrap has to be where a sidecar listens", k.name)
			}
			refused = errors.Join(refused, k.wrapErr("group "+r.ResourceName, sidecarError{phrase.Escape(text), err}))
			continue
		}
		if home := router.ParseOwnership(r.ErrorMessage).Home; home == "here" || home == "upstream" {
			text = home // drop any leftover details of the migration
		}
		owners[r.ResourceName] = text
	}
	return owners, refused
}
