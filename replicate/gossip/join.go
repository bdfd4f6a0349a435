package gossip

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/dns"
)

// JoinOutcome classifies an attempt to join. If the addresses fail in different ways, the highest value applies.
type JoinOutcome uint8

// Outcomes of an attempt to join.
const (
	Pending        JoinOutcome = iota // the first attempt has not finished
	Joined                            // no address failed, or there is none but our own
	Unresolved                        // no name in Config.Join resolves
	Refused                           // nothing listens at an address
	NoResponse                        // a connection timed out, or has no route
	Rejected                          // a peer has a different key or cluster name
	OtherNamespace                    // an address in Config.Join leads to sidecars of another namespace
)

// maxJoinErrors limits JoinResult.Errors, because a name may resolve to hundreds of addresses.
const maxJoinErrors = 3

// JoinResult is the result of an attempt to join.
type JoinResult struct {
	Outcome JoinOutcome
	Errors  string // why names or addresses failed; "" if none did
}

// unresolvedFor is how long after a start the --join names are expected not to resolve: DNS may remember that a
// Kubernetes Service had no pods.
const unresolvedFor = 35 * time.Second

// joinLoop keeps trying to join peers: frequently while there are none, and occasionally afterwards so that a
// partitioned cluster heals. DNS names are resolved again on every attempt.
func (g *Pool) joinLoop() {
	start, delay := time.Now(), g.timing.MinJoinRetry
	for {
		g.joinOnce()
		g.saveAddresses()
		wait := g.timing.Rejoin
		switch alone, lost := g.connectivity(); {
		case g.LastJoin().Outcome == Unresolved && time.Since(start) < unresolvedFor:
			wait = 2 * g.timing.MinJoinRetry
		case alone && g.hasSeeds(), g.LastJoin().Outcome == Unresolved:
			wait, delay = delay, min(2*delay, g.timing.MaxJoinRetry)
		case lost:
			wait, delay = g.timing.RejoinAfterFailure, g.timing.MinJoinRetry
		default:
			delay = g.timing.MinJoinRetry
		}
		changed := g.Changed()
		timer := time.NewTimer(wait)
	waiting:
		for {
			select {
			case <-timer.C:
				break waiting
			case <-g.joinNow:
				break waiting
			case <-changed: // retry soon if we are suddenly alone
				changed = g.Changed()
				if alone, _ := g.connectivity(); alone && g.hasSeeds() && wait > g.timing.MaxJoinRetry {
					wait = delay
					timer.Reset(wait)
				}
			case <-g.stop:
				timer.Stop()
				return
			}
		}
	}
}

// JoinSoon starts the next attempt to join without waiting for its turn. It does not block.
func (g *Pool) JoinSoon() {
	select {
	case g.joinNow <- struct{}{}:
	default:
	}
}

func (g *Pool) hasSeeds() bool { return len(g.config.Join) > 0 || g.config.LoadAddresses != nil }

// connectivity reports whether no other sidecar is alive, and whether any has failed.
func (g *Pool) connectivity() (alone, lost bool) {
	alone = true
	for _, m := range g.Members() {
		if m.ID != g.nodeID && m.Alive() {
			alone = false
		}
		lost = lost || m.State == Failed
	}
	return alone, lost
}

// liveAddresses returns the gossip addresses of the live members, including this node.
func (g *Pool) liveAddresses() map[string]bool {
	known := map[string]bool{}
	for _, m := range g.Members() {
		if m.Alive() {
			known[m.GossipAddr] = true
		}
	}
	return known
}

// joinOnce tries every seed address that is not already a member. The first success discovers most other members.
func (g *Pool) joinOnce() {
	addresses, problems := g.seeds(g.port.ctx)
	ctx, cancel := context.WithTimeout(g.port.ctx, 2*streamTimeout)
	defer cancel()
	unresolved, outcome := len(problems) > 0 && len(problems) == len(g.config.Join), Joined
	configured := slices.Clone(addresses)
	if alone, _ := g.connectivity(); alone && g.config.LoadAddresses != nil {
		addresses = append(addresses, g.config.LoadAddresses()...)
	}
	var mu sync.Mutex
	var joiners sync.WaitGroup
	slots := make(chan struct{}, maxConcurrentJoins)
	for _, address := range shuffleAddresses(addresses) {
		slots <- struct{}{}
		if ctx.Err() != nil {
			break
		}
		joiners.Go(func() {
			defer func() { <-slots }()
			if g.isMember(address) {
				return
			}
			if err := g.Join(address); err != nil {
				// A saved address may be another application's by now.
				if outcomeOf(err) == OtherNamespace && !slices.Contains(configured, address) {
					return
				}
				mu.Lock()
				problems = append(problems, strings.TrimPrefix(lastLine(err), "failed to join "))
				outcome = max(outcome, outcomeOf(err))
				mu.Unlock()
			}
		})
	}
	joiners.Wait()
	slices.Sort(problems)
	if more := len(problems) - maxJoinErrors; more > 0 {
		problems = append(problems[:maxJoinErrors], fmt.Sprintf("and %d more", more))
	}
	if unresolved {
		outcome = Unresolved
	}
	g.lastJoin.Store(&JoinResult{Outcome: outcome, Errors: strings.Join(problems, "; ")})
}

// outcomeOf classifies an error of Join, which memberlist has flattened to text.
func outcomeOf(err error) JoinOutcome {
	switch text := err.Error(); {
	case strings.Contains(text, errOtherNamespace.Error()):
		return OtherNamespace
	case strings.Contains(text, "connection refused"):
		return Refused
	case strings.Contains(text, "dial tcp"), strings.Contains(text, "i/o timeout"):
		return NoResponse
	}
	return Rejected
}

// Join exchanges member lists with the sidecar at address. The Pool does this by itself for Config.Join.
func (g *Pool) Join(address string) error {
	_, err := g.serf.Memberlist().Join([]string{address})
	return err
}

// Sync exchanges member lists with a random member that is not known to be leaving. It does not block.
//
// Serf does this only every 30 s, and a broadcast can be lost even on a good network: memberlist 0.6.0 reuses the ids of
// queued messages, so that one can replace another of the same length (TransmitLimitedQueue.deleteItem).
func (g *Pool) Sync() {
	members := g.Members()
	for _, i := range rand.Perm(len(members)) {
		if m := members[i]; m.ID != g.nodeID && m.State == Alive {
			go func() { _ = g.Join(m.GossipAddr) }()
			return
		}
	}
}

// isMember reports whether a live member has the address. It asks serf directly, because views lag slightly behind.
func (g *Pool) isMember(address string) bool {
	for _, m := range g.serf.Members() {
		if member, ok := g.convertMember(m); ok && member.Alive() && member.GossipAddr == address &&
			!g.isOtherCluster(member.Tags) {
			return true
		}
	}
	return false
}

// lastLine returns the last line of err. memberlist returns multi-line error lists.
func lastLine(err error) string {
	lines := strings.Split(strings.TrimSpace(err.Error()), "\n")
	return strings.TrimLeft(lines[len(lines)-1], "\t* ")
}

// seeds resolves the --join addresses, excluding our own.
func (g *Pool) seeds(ctx context.Context) (addresses, problems []string) {
	ctx, cancel := context.WithTimeout(ctx, dns.LookupTimeout)
	defer cancel()

	own := g.Addr()
	for _, seed := range g.config.Join {
		host, port, err := net.SplitHostPort(seed)
		if err != nil {
			host, port = strings.Trim(seed, "[]"), defaultPort
		}
		ips := []string{host}
		if net.ParseIP(host) == nil {
			if ips, err = g.config.Net.LookupHost(ctx, host); err != nil {
				problems = append(problems, err.Error())
			}
		}
		for _, ip := range ips {
			if address := net.JoinHostPort(ip, port); address != own && !slices.Contains(addresses, address) {
				addresses = append(addresses, address)
			}
		}
	}
	return addresses, problems
}

// OtherNamespaceError returns why a sidecar must not create a cluster, or "". Its --join names the sidecars that it was
// meant to join, so it would create a second one for their application.
func (r JoinResult) OtherNamespaceError() string {
	if r.Outcome != OtherNamespace {
		return ""
	}
	return "--join leads to another namespace (" + r.Errors + "); " + NamespaceHint
}

// JoinError returns why the last join attempt failed, or "" if it did not.
func (g *Pool) JoinError() string { return g.LastJoin().Errors }

// LastJoin returns the result of the last join attempt.
func (g *Pool) LastJoin() JoinResult { return *g.lastJoin.Load() }

// saveAddresses persists the peers' addresses for the next start, when the --join addresses may be stale.
func (g *Pool) saveAddresses() {
	if g.config.SaveAddresses == nil {
		return
	}
	own := g.Addr()
	var addresses []string
	for address := range g.liveAddresses() {
		if address != own {
			addresses = append(addresses, address)
		}
	}
	if len(addresses) == 0 {
		return // keep the old ones
	}
	slices.Sort(addresses)
	g.config.SaveAddresses(addresses[:min(len(addresses), maxSavedAddresses)])
}

// shuffleAddresses shuffles addresses in place, so that sidecars started together do not all join through the same one.
func shuffleAddresses(addresses []string) []string {
	rand.Shuffle(len(addresses), func(i, j int) { addresses[i], addresses[j] = addresses[j], addresses[i] })
	return addresses
}
