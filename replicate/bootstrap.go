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
	"uuid"

	"github.com/offset-sidecar/offset-sidecar/replicate/gossip"
)

// bootstrapper decides whether a node without raft state creates a new cluster or waits for a leader to add it.
//
// Without --join and --bootstrap-expect, the node bootstraps immediately. Otherwise it looks for peers
// first, and never bootstraps if there is evidence of an existing cluster: a member, alive or not, that has raft
// state or a cluster ID in its tags. A member that does not respond may have state.
//
// The flags select the bootstrap node:
//   - --bootstrap-expect N: once at least N members without state report the same N, the one with the lowest node ID
//     bootstraps, provided that N of them (itself included) endorse it. It queries them twice. The second query, sent
//     before it writes anything, announces the bootstrap: each member saves the announcement to disk and endorses no
//     other node until the announcer withdraws. The members therefore know about the cluster even if the bootstrap
//     node is lost, and two clusters can form only if 2N or more nodes start at once.
//   - --join alone: the node never bootstraps.
//
// With ClusterConfig.Arbitrated, the bootstrapper does not run.
type bootstrapper struct {
	node          string
	hasSeeds      bool // --join has at least one address
	expectedNodes int
	// wasMember is set if this node used to belong to a cluster but no longer has usable state.
	wasMember bool
	// removed is set if this node left that cluster. Its log may have diverged from the others'.
	removed bool

	members        func() []gossip.Member
	isJoinPending  func() bool   // reports whether the first attempt to join is still running; may be nil
	joinError      func() string // returns why joining failed, or ""; may be nil
	otherNamespace func() string // returns gossip.JoinResult.OtherNamespaceError; may be nil
	membersChanged func() <-chan struct{}
	queryPeer      func(ctx context.Context, node string) (nodeInfo, error)
	// createCluster turns the store into a single-voter cluster. It calls agreed once our queries carry the new cluster
	// ID, and gives up if agreed returns a reason. If created is true and err is set, the cluster exists but failed to
	// start.
	createCluster     func(agreed func() (why string)) (created bool, why string, err error)
	saveBootstrapNode func(bootstrapNode string) error // persists bootstrapNode across restarts; "" clears it
	setWaitReason     func(what string)                // reports progress to the operator; may be nil
	log               *slog.Logger
	timing            bootstrapTiming

	mu sync.Mutex
	// bootstrapNode is the node that announced a bootstrap or belongs to a cluster. While it is set, no other node is
	// endorsed.
	bootstrapNode string
	announcements int  // number of announcements received
	creating      bool // this node is bootstrapping, or already has
}

// bootstrapTiming holds the bootstrapper's delays and timeouts.
type bootstrapTiming struct {
	discoveryWait  time.Duration // time for peers to appear before bootstrapping alone
	debounce       time.Duration // delay after a gossip change
	retryInterval  time.Duration // interval between attempts when nothing changes
	queryTimeout   time.Duration // timeout for querying peers
	reportInterval time.Duration // interval between log messages
}

var defaultBootstrapTiming = bootstrapTiming{
	discoveryWait: 3 * time.Second, debounce: 50 * time.Millisecond, retryInterval: time.Second,
	queryTimeout: 2 * time.Second, reportInterval: 30 * time.Second,
}

const maxConcurrentQueries = 8

// endorseNone is the endorsement of a node that used to belong to a cluster or cannot save its choice.
const endorseNone = "nobody"

// run returns when the node has bootstrapped a cluster or ctx is done. The context is canceled when the node is added
// to a cluster or closed.
func (b *bootstrapper) run(ctx context.Context) error {
	if !b.hasSeeds && b.expectedNodes <= 1 && !b.wasMember {
		_, _, err := b.createCluster(noAgreementNeeded)
		return err
	}

	startTime := time.Now()
	discoveryEnd := startTime.Add(b.timing.discoveryWait + rand.N(b.timing.discoveryWait/3+1))
	var reported time.Time
	var lastWhy string
	for {
		changed := b.membersChanged()
		delay := b.timing.retryInterval
		why := ""
		if exists, advice := b.findCluster(); exists {
			delay = b.timing.reportInterval // a forwarder may remain in this state forever
		} else if advice != "" {
			why = advice
		} else {
			// A slow name server must not make this node believe that it is alone.
			isLooking := time.Now().Before(discoveryEnd) || b.isJoinPending != nil && b.isJoinPending()
			var created bool
			var err error
			created, why, err = b.attemptBootstrap(ctx, !isLooking)
			bootstrapped := created && err == nil
			if bootstrapped || ctx.Err() != nil {
				return nil
			}
			if err != nil { // for example, a full disk
				why = fmt.Sprintf("bootstrap failed and will be retried: %v", err)
				if why != lastWhy {
					b.log.Error("bootstrap failed; will retry", "err", err)
				}
			}
		}

		if b.setWaitReason != nil && why != lastWhy {
			b.setWaitReason(why)
		}
		lastWhy = why

		now := time.Now()
		reportIsDue := now.Sub(startTime) >= b.timing.reportInterval && now.Sub(reported) >= b.timing.reportInterval
		if why != "" && reportIsDue {
			reported = now
			b.log.Warn("sidecar has not joined a cluster yet", "waiting", why)
		}

		select {
		case <-changed:
			select {
			case <-time.After(b.timing.debounce):
			case <-ctx.Done():
				return nil
			}
		case <-time.After(delay):
		case <-ctx.Done():
			return nil
		}
	}
}

// otherMembers returns all gossip members except this node.
func (b *bootstrapper) otherMembers() []gossip.Member {
	return slices.DeleteFunc(slices.Clone(b.members()), func(m gossip.Member) bool { return m.ID == b.node })
}

// attemptBootstrap makes one attempt to bootstrap a cluster. If it does not create one, why is what it is waiting for.
func (b *bootstrapper) attemptBootstrap(ctx context.Context, discoveryDone bool) (created bool, why string, err error) {
	others := b.otherMembers()
	switch {
	case b.isCreating():
		return b.createCluster(noAgreementNeeded) // already created, but not yet started
	case b.otherNamespace != nil && b.otherNamespace() != "":
		return false, b.otherNamespace(), nil
	case b.expectedNodes > 0:
		return b.bootstrapByCount(ctx, others, discoveryDone)
	case len(others) == 0:
		cause := ""
		if b.joinError != nil && b.joinError() != "" {
			cause = " (" + b.joinError() + ")"
		}
		return false, "no other sidecar was found at the --join addresses" + cause +
			"; check --join, --cluster and the gossip key, or create a new cluster with --bootstrap-expect or " +
			"--bootstrap-arbiter", nil
	}
	return false, fmt.Sprintf("none of the %d other sidecars belongs to a cluster, and this one may not bootstrap; "+
		"set --bootstrap-expect or --bootstrap-arbiter, or start the first sidecar without --join", len(others)), nil
}

// findCluster looks for a cluster in the gossip tags. If one exists, its leader adds this node when needed. If one used
// to exist, why is advice for the operator.
func (b *bootstrapper) findCluster() (exists bool, why string) {
	var dead []string
	for _, m := range b.otherMembers() {
		switch {
		case m.Tags[gossip.TagClusterID] == "":
		case m.Alive():
			b.mu.Lock()
			b.bootstrapNode = m.ID // remember it, because gossip eventually forgets dead members
			b.mu.Unlock()
			return true, ""
		default:
			dead = append(dead, m.ID)
		}
	}
	switch {
	case len(dead) > 0:
		return false, fmt.Sprintf("all of the cluster's sidecars are down; restart %s with its data directory, "+
			"or see 'offset-sidecar recover' if it is permanently lost", strings.Join(dead, " or "))
	case b.removed:
		return false, "this sidecar has left its cluster and cannot find any other member; " +
			"start one of them, or see 'offset-sidecar recover' if all are permanently lost"
	case b.wasMember:
		return false, "this sidecar belonged to a cluster but has no replica; start another member, " +
			"or restart with an empty data directory if all are permanently lost"
	}
	return false, ""
}

// queryResult is one member's response to a query. info is nil if it did not respond.
type queryResult struct {
	id   string
	info *nodeInfo
}

// queryAll queries all live members concurrently.
func (b *bootstrapper) queryAll(ctx context.Context, others []gossip.Member) []queryResult {
	ctx, cancel := context.WithTimeout(ctx, b.timing.queryTimeout)
	defer cancel()
	var alive []queryResult
	for _, m := range others {
		if m.Alive() {
			alive = append(alive, queryResult{id: m.ID})
		}
	}
	var wg sync.WaitGroup
	slots := make(chan struct{}, maxConcurrentQueries)
	for i := range alive {
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			if info, err := b.queryPeer(ctx, alive[i].id); err == nil {
				alive[i].info = &info
			}
		})
	}
	wg.Wait()
	return alive
}

// findPeerWithState returns a reason to wait if any member has raft state or a cluster ID, and "" otherwise.
func (b *bootstrapper) findPeerWithState(results []queryResult) string {
	for _, r := range results {
		if r.info != nil && (r.info.HasState || r.info.ClusterID != uuid.Nil()) {
			return fmt.Sprintf("%s belongs to a cluster; waiting to be added to it", r.id)
		}
	}
	return ""
}

// bootstrapByCount implements --bootstrap-expect.
func (b *bootstrapper) bootstrapByCount(
	ctx context.Context, others []gossip.Member, discoveryDone bool,
) (created bool, why string, err error) {
	if why := b.checkBootstrapNode(ctx); why != "" {
		return false, why, nil
	}
	present := 1
	for _, m := range others {
		if m.Alive() && m.Tags[gossip.TagExpect] != "" {
			present++
		}
	}
	if present < b.expectedNodes {
		return false, fmt.Sprintf("found %d of the %d sidecars required by --bootstrap-expect",
			present, b.expectedNodes), nil
	}
	if candidate := b.endorsement(""); candidate != b.node {
		return false, fmt.Sprintf("%s will bootstrap the cluster because it has the lowest node ID", candidate), nil
	}
	if b.hasSeeds && b.expectedNodes == 1 && !discoveryDone {
		return false, "looking for other sidecars", nil
	}
	agreed := func() string { return b.checkAgreement(ctx, others) }
	if why := agreed(); why != "" {
		return false, why, nil
	}
	b.log.Info("bootstrapping a new cluster", "expected", b.expectedNodes, "found", present)
	return b.tryCreate(agreed)
}

// checkAgreement returns "" if all live members respond and enough of them endorse this node, and otherwise the reason
// to wait.
func (b *bootstrapper) checkAgreement(ctx context.Context, others []gossip.Member) (why string) {
	results := b.queryAll(ctx, others)
	if why := b.findPeerWithState(results); why != "" {
		return why
	}
	found, endorsing := 1, 1
	for _, r := range results {
		switch {
		case r.info == nil:
			return fmt.Sprintf("%s is unreachable on its peer port and may have data; make it reachable or stop it",
				r.id)
		case r.info.Expect == 0: // it is waiting to be added
			continue
		case r.info.Expect != b.expectedNodes:
			return fmt.Sprintf("%s has --bootstrap-expect %d, but this sidecar has %d; they must be the same",
				r.id, r.info.Expect, b.expectedNodes)
		}
		found++
		if r.info.Leader == b.node {
			endorsing++
		}
	}
	if endorsing < b.expectedNodes {
		return fmt.Sprintf("found %d of the %d sidecars required by --bootstrap-expect; %d of them agree on which one "+
			"bootstraps", found, b.expectedNodes, endorsing)
	}
	return ""
}

// noAgreementNeeded is an agreement check that always succeeds.
func noAgreementNeeded() (why string) { return "" }

// tryCreate creates the cluster, unless another node is already doing so or the peers do not agree. After a failure the
// process starts over, because the peers may have chosen another node.
func (b *bootstrapper) tryCreate(agreed func() (why string)) (created bool, why string, err error) {
	b.mu.Lock()
	b.creating = b.bootstrapNode == ""
	creating := b.creating
	b.mu.Unlock()
	if !creating {
		return false, "another sidecar is bootstrapping the cluster", nil
	}
	if created, why, err = b.createCluster(agreed); !created {
		b.mu.Lock()
		b.creating = false
		b.mu.Unlock()
	}
	return created, why, err
}

// isCreating reports whether this node is creating a cluster, or has created one.
func (b *bootstrapper) isCreating() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.creating
}

// recordAnnouncement records that a node is bootstrapping a cluster or belongs to one. The first such node is trusted
// until it withdraws. The caller must hold mu.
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

// checkBootstrapNode queries the node that announced a bootstrap, when gossip shows no cluster. It returns a reason to
// wait unless that node has withdrawn, which only the node itself can confirm.
func (b *bootstrapper) checkBootstrapNode(ctx context.Context) (why string) {
	b.mu.Lock()
	bootstrapNode, announcements := b.bootstrapNode, b.announcements
	b.mu.Unlock()
	if bootstrapNode == "" {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, b.timing.queryTimeout)
	defer cancel()
	info, err := b.queryPeer(ctx, bootstrapNode)
	switch {
	case err != nil:
		return fmt.Sprintf("%s bootstrapped or joined a cluster but is unreachable; restart it or another member "+
			"with its data directory. Only if every member's data is permanently lost, restart all sidecars with "+
			"empty data directories", bootstrapNode)
	case info.HasState || info.ClusterID != uuid.Nil():
		return fmt.Sprintf("%s is bootstrapping or belongs to a cluster; waiting to be added to it", bootstrapNode)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.announcements != announcements { // it has announced another attempt
		return ""
	}
	if err := b.saveBootstrapNode(""); err != nil {
		return fmt.Sprintf("cannot record that %s has canceled its bootstrap: %v", bootstrapNode, err)
	}
	b.bootstrapNode = ""
	return ""
}

// endorseLocked returns the node that should bootstrap. That is a node that belongs to a cluster or is creating one, if
// there is one, and otherwise the lowest ID among this node and the live members with --bootstrap-expect. The caller
// must hold mu.
func (b *bootstrapper) endorseLocked(others []gossip.Member) string {
	switch {
	case b.creating:
		return b.node
	case b.wasMember:
		return endorseNone
	}
	lowest := b.node
	for _, m := range others {
		switch {
		case m.Tags[gossip.TagClusterID] != "":
			return m.ID
		case m.Alive() && m.Tags[gossip.TagExpect] != "":
			lowest = min(lowest, m.ID)
		}
	}
	return cmp.Or(b.bootstrapNode, lowest)
}

// endorsement returns the value of nodeInfo.Leader for a node without state. bootstrapNode is the querying node if its
// hello carried a cluster ID, and "" otherwise.
func (b *bootstrapper) endorsement(bootstrapNode string) string {
	if b.expectedNodes == 0 {
		return ""
	}
	others := b.otherMembers()
	b.mu.Lock() // held across both steps, so that the response matches what was saved
	defer b.mu.Unlock()
	if bootstrapNode != "" {
		if err := b.recordAnnouncement(bootstrapNode); err != nil {
			b.log.Warn("failed to save the bootstrap node ID", "err", err)
			return endorseNone
		}
	}
	return b.endorseLocked(others)
}
