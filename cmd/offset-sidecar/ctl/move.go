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
	moveEvery  = 250 * time.Millisecond // between two looks at how far groups are
	moveIsSlow = 10 * time.Second       // then its user is told what to do
)

// errNameless is about the group whose name is empty. Kafka lets clients commit in it, but not join it.
var errNameless = errors.New(`group "": it does not move, as nobody can join a group without a name; 'offset-sidecar groups import --help' says how to take its offsets from one side to the other`)

// move has groups be at home here, or at the upstream, and waits until they are. Any sidecar of the cluster may be asked.
func move(to string) func(*verb.Line) error {
	return func(c *verb.Line) error {
		if len(c.Args) == 0 {
			return exit.Misuse(fmt.Errorf("name a GROUP (see '%s --help')", c.CommandPath()))
		}
		var refused error // of some groups: the others move
		groups := slices.DeleteFunc(slices.Clone(c.Args), func(group string) bool { return group == "" })
		if len(groups) < len(c.Args) {
			refused = errNameless
		}
		if len(groups) == 0 {
			return refused
		}
		ctx, kafka, done, err := connected(c)
		if err != nil {
			return err
		}
		defer done()
		var costs []string
		if to == "here" {
			var stay error
			groups, costs, stay = kafka.costs(ctx, groups)
			if refused = errors.Join(refused, stay); len(groups) == 0 {
				return refused
			}
		}
		homes, err := kafka.homes(ctx, to, groups, !c.Bool("execute"))
		if refused, groups = errors.Join(refused, err), moving(groups, homes); len(groups) == 0 {
			return refused
		}
		for _, cost := range costs {
			phrase.Fprintf(c.Stderr, "%s\n", cost)
		}
		if known, err := kafka.ListGroups(ctx); err == nil {
			for _, group := range groups {
				if _, there := known[group]; !there {
					phrase.Fprintf(c.Stderr, "%s%s\n", sayUnused(ctx, c, kafka, group), phrase.DidYouMean(group, known.Groups()))
				}
			}
		}
		origin := map[string]string{"here": "upstream", "upstream": "here"}[to]
		told, began, advised := map[string]string{}, time.Now(), false
		for {
			arrived := true
			for _, group := range slices.Sorted(slices.Values(groups)) {
				if arrived = arrived && homes[group] == to; told[group] != homes[group] {
					if homes[group] == origin && told[group] != "" && c.Bool("execute") {
						return fmt.Errorf("group %s: somebody has called it off, or it commits in transactions: it is at home %s again", phrase.Group(group), map[string]string{"here": "here", "upstream": "at the upstream"}[origin])
					}
					told[group] = homes[group]
					phrase.Fprintf(c.Stdout, "%s: %s\n", group, homes[group])
				}
			}
			switch {
			case !c.Bool("execute"):
				phrase.Fprintf(c.Stdout, "Nothing was changed%s.\n", map[bool]string{false: "; --execute does it"}[arrived])
				return exit.Partly(refused)
			case arrived:
				return exit.Partly(refused)
			}
			if !advised && time.Since(began) >= moveIsSlow && to == "here" {
				advised = true
				phrase.Fprintf(c.Stderr, "Meanwhile its consumers behind the sidecars get no partitions: have those that are waited for connect to a sidecar, or stop them. "+
					"'offset-sidecar handover --execute %s' calls it off.\n", phrase.LastWords(slices.DeleteFunc(slices.Clone(groups), func(group string) bool { return homes[group] == to })...))
			}
			select {
			case <-ctx.Done():
				return errors.New("the sidecars go on with it")
			case <-time.After(moveEvery):
			}
			switch next, err := kafka.homes(ctx, to, groups, true); {
			case err == nil:
				homes = next
			case errors.Is(err, kerr.InvalidRequest): // what it takes turned out to be missing: it stays
				if refused, groups, homes = errors.Join(refused, err), moving(groups, next), next; len(groups) == 0 {
					return refused
				}
			case ctx.Err() == nil: // that has taken a while: another sidecar may be asked, too
				phrase.Fprintf(c.Stderr, "%v; asking again, the sidecars go on with it\n", err)
			}
		}
	}
}

// moving leaves out the groups that are refused: no home is told of them.
func moving(groups []string, homes map[string]string) []string {
	return slices.DeleteFunc(slices.Clone(groups), func(group string) bool { _, there := homes[group]; return !there })
}

// costs says what adopting groups costs that commit in transactions. Those that cannot leave the upstream are left out, with an error.
func (k *kafkaClient) costs(ctx context.Context, groups []string) (adoptable, costs []string, err error) {
	listed, _, unheard := k.groups(ctx, &skipped{})
	if unheard != nil {
		return groups, nil, nil // what is asked next says so
	}
	for _, id := range groups {
		if kind := listed[id].ProtocolType; kind == coordinator.ByShare || kind == coordinator.ByStreams {
			err = errors.Join(err, fmt.Errorf("group %s: it is a %s group, which only your Kafka can serve: it stays at home there, and its members may use a sidecar as they are", phrase.Group(id), kind))
			continue
		}
		adoptable = append(adoptable, id)
		if k.comesBack(ctx, id) {
			costs = append(costs, fmt.Sprintf("%s commits in transactions: %s.", id, transactsCost))
		}
	}
	return adoptable, costs, err
}

// transactsCost is what comes of adopting a group that commits in transactions.
const transactsCost = "adopted, it is here only until the next one, which takes it back to your Kafka; its members join again both times, and a transaction that is under way then is aborted"

// comesBack says whether a group is at the upstream since it commits in transactions.
func (k *kafkaClient) comesBack(ctx context.Context, id string) bool {
	resp, err := router.HomesRequest("here", []string{id}, true).RequestWith(ctx, k.raw)
	return err == nil && len(resp.Resources) == 1 && router.ParseOwnership(resp.Resources[0].ErrorMessage).Transactional
}

// saidError is one whose reason the sidecar gives, instead of what Kafka's code means in general.
type saidError struct {
	reason string
	code   error
}

func (e saidError) Error() string { return cmp.Or(e.reason, e.code.Error()) }
func (e saidError) Unwrap() error { return e.code }

// homes says where groups are, and has them move unless it is only asked. There is an error, too, for those that are refused.
func (k *kafkaClient) homes(ctx context.Context, to string, groups []string, only bool) (homes map[string]string, refused error) {
	resp, err := router.HomesRequest(to, groups, only).RequestWith(ctx, k.raw)
	if err != nil {
		return nil, k.failed("moving groups", err)
	}
	homes = map[string]string{}
	for _, r := range resp.Resources {
		text := ""
		if r.ErrorMessage != nil {
			text = *r.ErrorMessage
		}
		if err := kerr.ErrorForCode(r.ErrorCode); err != nil {
			// Kafka 4 knows other configurations of groups, those before none of any; a sidecar has reasons of its own.
			if errors.Is(err, kerr.InvalidConfig) || errors.Is(err, kerr.InvalidRequest) && (text == "" || strings.Contains(text, "resource type")) {
				return nil, fmt.Errorf("%s is a Kafka, and no sidecar: --bootstrap has to be where a sidecar listens", k.name)
			}
			refused = errors.Join(refused, k.failed("group "+r.ResourceName, saidError{phrase.Escape(text), err}))
			continue
		}
		if home := router.ParseOwnership(r.ErrorMessage).Home; home == "here" || home == "upstream" {
			text = home // what it waited for on its way there may still follow
		}
		homes[r.ResourceName] = text
	}
	return homes, refused
}
