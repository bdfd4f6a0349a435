package replicate

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"
)

// bootstrapper decides whether a node without state founds a cluster. If not, it waits until a leader adds it.
//
// Without --join, --bootstrap-expect and --bootstrap-arbiter the node is alone and founds at once. Otherwise it looks for
// the others first, and never founds a cluster if it finds a sign of one: a member, alive or not, that has state or whose
// tags name a cluster. No answer from a member proves nothing.
//
//   - --bootstrap-expect N: of at least N members that have answered without state and with the same N, the one with the
//     lowest node id founds, when N of them, itself included, endorse it. It asks them twice: before it writes anything it
//     announces that it founds now; each member saves that on disk, and endorses no other until the founder itself
//     withdraws. So the others know of a cluster whose founder is lost, and two can only be founded where 2N or more are
//     started at once.
//   - --bootstrap-arbiter: the node whose proposal the arbiter got first founds. The arbiter remembers it, and decides again
//     only if that node is missing and nothing is left of its cluster.
//   - --join alone: never.
type bootstrapper struct {
	node    string
	join    bool // --join names an address
	expect  int
	arbiter Arbiter
	// wasMember: this node belonged to a cluster whose state it no longer has.
	wasMember bool
	// removed: it left that cluster, and has a copy that may differ from the others'.
	removed bool

	members   func() []gossipMember
	joinError func() string // what prevented joining others, "" for nothing; nil: unknown
	changed   func() <-chan struct{}
	query     func(ctx context.Context, node string) (nodeInfo, error)
	// create makes our store a cluster of one voter, unless agreed, called once our questions carry its id, says why not.
	// founded with an error: the cluster exists, but its start failed.
	create            func(agreed func() (why string)) (created bool, why string, err error)
	saveBootstrapNode func(bootstrapNode string) error // keeps it for the next start; "": none
	setWaitReason     func(what string)                // shown to the operator; nil: not shown
	log               *slog.Logger
	timing            bootstrapTiming

	winner            string    // the arbiter's, not us
	decidedAt         time.Time // when it decided
	reportedMissingAt time.Time // when it was last told that the winner is missing

	mu            sync.Mutex
	bootstrapNode string // the node that says it founds a cluster or belongs to one: no other is endorsed; "": none
	announcements int    // how often
	creating      bool   // we found the cluster, or have done so
}

// bootstrapTiming holds bootstrap's waiting times.
type bootstrapTiming struct {
	discovery time.Duration // before the arbiter is asked, or a cluster of one founded: others may appear
	debounce  time.Duration // after a change in gossip
	retry     time.Duration // between idle rounds
	query     time.Duration // for an answer
	report    time.Duration // between two log lines, and two questions to the arbiter
	missing   time.Duration // between telling the arbiter that its winner is missing
}

var defaultBootstrapTiming = bootstrapTiming{
	discovery: 3 * time.Second, debounce: 50 * time.Millisecond, retry: time.Second, query: 2 * time.Second,
	report: 30 * time.Second, missing: 500 * time.Millisecond,
}

const maxConcurrentQueries = 8

// endorseNone is endorsed by a node that was in a cluster, or cannot save its choice.
const endorseNone = "nobody"

// run returns once the node has founded a cluster, or when ctx ends: it was added to one, or is closed.
func (b *bootstrapper) run(ctx context.Context) error {
	if !b.join && b.expect <= 1 && b.arbiter == nil && !b.wasMember {
		_, _, err := b.create(noAgreementNeeded)
		return err
	}
	startTime := time.Now()
	ready := startTime.Add(b.timing.discovery + rand.N(b.timing.discovery/3+1))
	var reported time.Time
	var last string
	for {
		changed := b.changed()
		again := b.timing.retry
		why := ""
		if exists, sign := b.findCluster(); exists {
			again = b.timing.report // a forwarder may stay here forever
		} else if why = sign; why == "" {
			var created bool
			var err error
			created, why, err = b.attempt(ctx, !time.Now().Before(ready))
			switch {
			case ctx.Err() != nil || created && err == nil:
				return nil
			case err != nil: // perhaps a full disk
				if why = fmt.Sprintf("founding a cluster failed and will be retried: %v", err); why != last {
					b.log.Error("founding a cluster failed, retrying", "err", err)
				}
			}
		}
		if b.setWaitReason != nil && why != last {
			b.setWaitReason(why)
		}
		last = why
		if now := time.Now(); why != "" && now.Sub(startTime) >= b.timing.report && now.Sub(reported) >= b.timing.report {
			reported = now
			b.log.Warn("this sidecar belongs to no cluster yet", "waiting", why)
		}
		select {
		case <-changed:
			select {
			case <-time.After(b.timing.debounce):
			case <-ctx.Done():
				return nil
			}
		case <-time.After(again):
		case <-ctx.Done():
			return nil
		}
	}
}

// others are all members but us.
func (b *bootstrapper) others() []gossipMember {
	return slices.DeleteFunc(slices.Clone(b.members()), func(m gossipMember) bool { return m.ID == b.node })
}

// attempt tries once to found a cluster, where none is known. It says what is missing if none was founded.
func (b *bootstrapper) attempt(ctx context.Context, ready bool) (created bool, why string, err error) {
	others := b.others()
	switch {
	case b.isCreating():
		return b.create(noAgreementNeeded) // it must be started
	case b.arbiter != nil:
		if !ready {
			return false, "looking for other sidecars", nil
		}
		return b.bootstrapByArbiter(ctx, others)
	case b.expect > 0:
		return b.bootstrapByCount(ctx, others, ready)
	case len(others) == 0:
		found := ""
		if b.joinError != nil && b.joinError() != "" {
			found = " (" + b.joinError() + ")"
		}
		return false, "no other sidecar was found at the addresses of --join" + found + ": check them, --cluster and the gossip key; if there is no cluster yet, --bootstrap-expect or --bootstrap-arbiter says who may found it", nil
	}
	return false, fmt.Sprintf("none of %d other sidecars belongs to a cluster, and none here may found one: start with --bootstrap-expect or --bootstrap-arbiter, or the first without --join", len(others)), nil
}

// findCluster looks for a cluster in what gossip knows. If one exists we belong to it, and are added when needed; if one existed
// before, why says what to do.
func (b *bootstrapper) findCluster() (exists bool, why string) {
	var dead []string
	for _, m := range b.others() {
		switch {
		case m.Tags[tagClusterID] == "":
		case m.alive():
			b.mu.Lock()
			b.bootstrapNode = m.ID // gossip forgets the dead after a while
			b.mu.Unlock()
			return true, ""
		default:
			dead = append(dead, m.ID)
		}
	}
	switch {
	case len(dead) > 0:
		return false, fmt.Sprintf("none of the cluster's sidecars is alive: start %s again, with its data directory; if it is lost for good, see recover", strings.Join(dead, " or "))
	case b.removed:
		return false, "this sidecar has left its cluster, and none of the others is here: start one of them; if all are lost for good, see recover"
	case b.wasMember:
		return false, "this sidecar belonged to a cluster but has no copy of its state: start another one of it; if all are lost for good, start with an empty data directory"
	}
	return false, ""
}

// a member's answer; nil facts: none.
type queryResult struct {
	id   string
	info *nodeInfo
}

// queryAll asks all members that are alive.
func (b *bootstrapper) queryAll(ctx context.Context, others []gossipMember) []queryResult {
	ctx, cancel := context.WithTimeout(ctx, b.timing.query)
	defer cancel()
	var alive []queryResult
	for _, m := range others {
		if m.alive() {
			alive = append(alive, queryResult{id: m.ID})
		}
	}
	var asking sync.WaitGroup
	slots := make(chan struct{}, maxConcurrentQueries)
	for i := range alive {
		slots <- struct{}{}
		asking.Go(func() {
			defer func() { <-slots }()
			if f, err := b.query(ctx, alive[i].id); err == nil {
				alive[i].info = &f
			}
		})
	}
	asking.Wait()
	return alive
}

// findPeerWithState finds a member with state, or of a cluster that has some.
func (b *bootstrapper) findPeerWithState(answers []queryResult) string {
	for _, a := range answers {
		if a.info != nil && (a.info.HasState || a.info.ClusterID != (uuid.UUID{})) {
			return fmt.Sprintf("%s belongs to a cluster; its leader adds this sidecar", a.id)
		}
	}
	return ""
}

// bootstrapByCount is --bootstrap-expect.
func (b *bootstrapper) bootstrapByCount(ctx context.Context, others []gossipMember, ready bool) (created bool, why string, err error) {
	if why := b.checkBootstrapNode(ctx); why != "" {
		return false, why, nil
	}
	here := 1
	for _, m := range others {
		if m.alive() && m.Tags[tagExpect] != "" {
			here++
		}
	}
	if here < b.expect {
		return false, fmt.Sprintf("%d of the %d sidecars of --bootstrap-expect are here", here, b.expect), nil
	}
	if candidate := b.endorsement(""); candidate != b.node {
		return false, fmt.Sprintf("%s will found the cluster: it has the lowest node id", candidate), nil
	}
	if b.join && b.expect == 1 && !ready {
		return false, "looking for other sidecars", nil
	}
	agreed := func() string { return b.checkAgreement(ctx, others) }
	if why := agreed(); why != "" {
		return false, why, nil
	}
	b.log.Info("founding a cluster", "expected", b.expect, "found", here)
	return b.tryCreate(agreed)
}

// checkAgreement returns "" if all live members have answered and enough endorse us.
func (b *bootstrapper) checkAgreement(ctx context.Context, others []gossipMember) (why string) {
	answers := b.queryAll(ctx, others)
	if why := b.findPeerWithState(answers); why != "" {
		return why
	}
	empty, endorsing := 1, 1
	for _, a := range answers {
		switch {
		case a.info == nil:
			return fmt.Sprintf("%s does not answer on its peer port, and may have state: reach it, or stop it", a.id)
		case a.info.Expect == 0: // it waits to be added
			continue
		case a.info.Expect != b.expect:
			return fmt.Sprintf("%s was started with --bootstrap-expect %d, this sidecar with %d: they must be the same", a.id, a.info.Expect, b.expect)
		}
		empty++
		if a.info.Leader == b.node {
			endorsing++
		}
	}
	if endorsing < b.expect {
		return fmt.Sprintf("%d of the %d sidecars of --bootstrap-expect are here, %d of them agree on the cluster's founder", empty, b.expect, endorsing)
	}
	return ""
}

// noAgreementNeeded is for when no agreement is needed.
func noAgreementNeeded() (why string) { return "" }

// tryCreate founds the cluster, unless another node is at it, or not all agree. After a failure it starts again: the others may
// have gone on.
func (b *bootstrapper) tryCreate(agreed func() (why string)) (created bool, why string, err error) {
	b.mu.Lock()
	b.creating = b.bootstrapNode == "" || b.expect == 0
	creating := b.creating
	b.mu.Unlock()
	if !creating {
		return false, "another sidecar founds the cluster", nil
	}
	if created, why, err = b.create(agreed); !created {
		b.mu.Lock()
		b.creating = false
		b.mu.Unlock()
	}
	return created, why, err
}

// isCreating says whether this node is about to have state.
func (b *bootstrapper) isCreating() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.creating
}

// recordAnnouncement takes a node's word that it founds a cluster or belongs to one. The first such node is believed until it says
// otherwise. The caller holds mu.
func (b *bootstrapper) recordAnnouncement(bootstrapNode string) error {
	b.announcements++
	if b.bootstrapNode == "" && !b.creating {
		b.bootstrapNode = bootstrapNode
	}
	if b.bootstrapNode != bootstrapNode {
		return nil
	}
	return b.saveBootstrapNode(bootstrapNode)
}

// checkBootstrapNode asks the node that said it founds a cluster, when there is no sign of one. Only that node can say that it does not.
func (b *bootstrapper) checkBootstrapNode(ctx context.Context) (why string) {
	b.mu.Lock()
	bootstrapNode, told := b.bootstrapNode, b.announcements
	b.mu.Unlock()
	if bootstrapNode == "" {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, b.timing.query)
	defer cancel()
	f, err := b.query(ctx, bootstrapNode)
	switch {
	case err != nil:
		return fmt.Sprintf("%s has founded a cluster, or belonged to one, and does not answer: start it again, or another one of that cluster, with its data directory; only if the data of all are lost for good, start all sidecars with empty directories", bootstrapNode)
	case f.HasState || f.ClusterID != uuid.Nil:
		return fmt.Sprintf("%s founds the cluster, or belongs to one; its leader adds this sidecar", bootstrapNode)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.announcements != told { // it has started again
		return ""
	}
	if err := b.saveBootstrapNode(""); err != nil {
		return fmt.Sprintf("%s does not found a cluster after all, but this cannot be saved: %v", bootstrapNode, err)
	}
	b.bootstrapNode = ""
	return ""
}

// endorseLocked names the node that should found the cluster as far as we see: one that belongs to one, or founds one; else the
// lowest node id that is alive and expects as many, ourselves included. The caller holds mu.
func (b *bootstrapper) endorseLocked(others []gossipMember) string {
	switch {
	case b.creating:
		return b.node
	case b.wasMember:
		return endorseNone
	}
	lowest := b.node
	for _, m := range others {
		switch {
		case m.Tags[tagClusterID] != "":
			return m.ID
		case m.alive() && m.Tags[tagExpect] != "":
			lowest = min(lowest, m.ID)
		}
	}
	return cmp.Or(b.bootstrapNode, lowest)
}

// endorsement is facts.Leader of a node without state. founder is the asking node, if it has a cluster's id.
func (b *bootstrapper) endorsement(bootstrapNode string) string {
	if b.expect == 0 {
		return ""
	}
	others := b.others()
	b.mu.Lock() // for both: an answer must be what was saved
	defer b.mu.Unlock()
	if bootstrapNode != "" {
		if err := b.recordAnnouncement(bootstrapNode); err != nil {
			b.log.Warn("saving the cluster's founder", "err", err)
			return endorseNone
		}
	}
	return b.endorseLocked(others)
}

// bootstrapByArbiter is --bootstrap-arbiter.
func (b *bootstrapper) bootstrapByArbiter(ctx context.Context, others []gossipMember) (created bool, why string, err error) {
	if why := b.findPeerWithState(b.queryAll(ctx, others)); why != "" {
		return false, why, nil
	}
	here := func(id string) bool {
		at, there := slices.BinarySearchFunc(others, id, func(m gossipMember, id string) int { return cmp.Compare(m.ID, id) })
		return there && others[at].alive()
	}
	ask := func(missing string) error {
		winner, err := b.arbiter(ctx, b.node, missing)
		if err == nil {
			b.winner, b.decidedAt = winner, time.Now()
		}
		return err
	}
	if b.winner == "" || time.Since(b.decidedAt) >= b.timing.report {
		err = ask("")
	}
	if err == nil && b.winner != b.node && !here(b.winner) && time.Since(b.reportedMissingAt) >= b.timing.missing {
		b.reportedMissingAt = time.Now()
		err = ask(b.winner)
	}
	if ctx.Err() != nil {
		return false, "", nil
	}
	if err != nil {
		return false, fmt.Sprintf("the arbiter of the cluster's birth has not decided: %v", err), nil
	}
	switch {
	case b.winner == b.node:
		b.winner = "" // after a failure it may decide again
		b.log.Info("founding a cluster, as the arbiter says")
		return b.tryCreate(noAgreementNeeded)
	case here(b.winner):
		return false, fmt.Sprintf("%s founds the cluster, as the arbiter says", b.winner), nil
	}
	return false, fmt.Sprintf("the arbiter says that %s founds or has founded the cluster, but it is not here: start it, or another one of that cluster", b.winner), nil
}
