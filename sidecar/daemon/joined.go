package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/replicate/gossip"
	"github.com/offset-sidecar/offset-sidecar/upstream"
)

// This file implements /readyz?joined, which stops a rollout whose sidecars cannot join their cluster.

const (
	// joinedKey is the local store's key for the revision and --upstream with which this sidecar has joined its cluster.
	joinedKey = "joined"

	joinPollInterval = 250 * time.Millisecond
	// joinQuietFor is how long the steps of a normal start are not logged.
	joinQuietFor = 5 * time.Second
	// joinWarnAfter is how long joining may take without a warning. CoreDNS caches for up to 30 s that a Service had
	// no pods.
	joinWarnAfter = 35 * time.Second
)

// joinProblem is the reason why a sidecar has not joined its cluster.
type joinProblem struct {
	cause  string // a constant text, so that each cause is logged once
	detail string
	hint   string // "" if there is nothing to fix yet
	normal bool   // every start goes through this step
}

func (p *joinProblem) String() string {
	text := p.cause
	if p.detail != "" {
		text += " (" + p.detail + ")"
	}
	if p.hint != "" {
		text += "; " + p.hint
	}
	return text
}

// joinState is the input for deciding whether a sidecar has joined its cluster.
type joinState struct {
	self      string
	members   []replicate.MemberInfo
	hasActive bool
	attempt   replicate.JoinResult // the last attempt to reach the --join addresses
	waiting   string               // see Sidecar.whyNotInCluster
	arbiter   bool                 // the upstream cluster elects the sidecar that bootstraps

	upstreamReached bool
	upstreamHasID   bool // it has reported a cluster id, which reaches members a moment later
	upstreamErr     error
}

// problem returns nil if the sidecar is part of its cluster, and otherwise the cause that should be fixed first.
func (j joinState) problem() *joinProblem {
	peers := slices.DeleteFunc(slices.Clone(j.members), func(m replicate.MemberInfo) bool {
		running := m.State == "alive" || m.State == "leaving"
		return m.ID == j.self || !running
	})

	// A sidecar may join during an upstream outage, but not with an --upstream that has never worked and that its peers
	// do not share.
	own := upstreamIDOf(j.self, j.members)
	isIDPending := j.upstreamHasID && own == ""
	seedsDiffer := slices.ContainsFunc(peers, func(m replicate.MemberInfo) bool { return m.OtherSeeds })
	unproven := seedsDiffer && (!j.upstreamReached || isIDPending)
	theirs := clusterUpstreamID(own, peers)

	switch {
	case j.upstreamErr != nil && unproven:
		return j.upstreamProblem("the upstream cluster cannot be reached, and --upstream differs from the peers'")
	case j.upstreamErr != nil && j.arbiter && !j.hasActive && j.waiting != "":
		return j.upstreamProblem("the upstream cluster cannot be reached to elect the sidecar that bootstraps")
	case unproven:
		return &joinProblem{cause: "connecting to the upstream cluster", normal: true}
	case own != "" && theirs != own:
		return &joinProblem{
			cause:  "the active sidecar is connected to a different upstream cluster",
			detail: fmt.Sprintf("cluster id %s, not %s", theirs, own),
			hint:   "check --upstream; " + moveHint,
		}
	case j.hasActive && j.attempt.Outcome == replicate.JoinUnresolved:
		// The first sidecars need no DNS to bootstrap, but have joined only if later ones will be able to find them.
		return j.discoveryProblem()
	case j.hasActive && (len(peers) > 0 || j.attempt.Outcome != replicate.JoinPending):
		return nil
	case len(peers) > 0:
		return &joinProblem{
			cause: "peers were found, but no active sidecar", detail: j.waiting, normal: true,
			hint: "if this lasts, run 'offset-sidecar members', and check that a NetworkPolicy allows the --peer port",
		}
	}
	return j.discoveryProblem()
}

func (j joinState) upstreamProblem(cause string) *joinProblem {
	return &joinProblem{cause: cause, detail: j.upstreamErr.Error(), hint: upstream.Hint(j.upstreamErr)}
}

// discoveryProblem returns why a sidecar has found no peers.
func (j joinState) discoveryProblem() *joinProblem {
	switch detail := j.attempt.Errors; j.attempt.Outcome {
	case replicate.JoinUnresolved:
		return &joinProblem{
			cause: "the --join name does not resolve", detail: detail,
			hint: "if this lasts, check that --join names a headless Service that selects this pod and sets " +
				"publishNotReadyAddresses, and that a NetworkPolicy allows DNS",
		}
	case replicate.JoinNoResponse:
		return &joinProblem{
			cause: "the peers do not respond", detail: detail,
			hint: "if this lasts, check that a NetworkPolicy or firewall allows the --gossip port (TCP and UDP) " +
				"and the --peer port between the sidecars",
		}
	case replicate.JoinRefused:
		return &joinProblem{
			cause: "no sidecar listens at the --join addresses", detail: detail,
			hint: "if this lasts, check the port in --join, and that no NetworkPolicy rejects connections to it",
		}
	case replicate.JoinOtherNamespace:
		return &joinProblem{cause: "--join leads to another namespace", detail: detail, hint: gossip.NamespaceHint}
	case replicate.JoinRejected:
		return &joinProblem{
			cause: "the peers reject this sidecar", detail: detail,
			hint: "give all sidecars the same --cluster, and the same --join-token-file or --gossip-key-file",
		}
	}
	return &joinProblem{cause: "no active sidecar yet", detail: j.waiting, normal: true}
}

// checkJoined returns the check that /readyz?joined adds. Once it has passed, it always does.
func (s *Sidecar) checkJoined() admin.Check {
	if problem := s.joinProblem(); problem != nil {
		return admin.Check{Name: "joined", Critical: true, Detail: problem.String()}
	}
	return admin.Check{Name: "joined", OK: true, Critical: true}
}

// joinProblem returns nil if the sidecar has ever been part of its cluster.
func (s *Sidecar) joinProblem() *joinProblem {
	if s.joined.Load() {
		return nil
	}
	err := s.upstream.Err()
	brokers := s.upstream.Brokers()
	problem := joinState{
		self: s.node().ID(), members: s.node().Members(), hasActive: s.node().HasActive() || s.coordinator().Status().Active,
		attempt: s.node().LastJoin(), waiting: s.whyNotInCluster(), arbiter: s.config.Peers.Arbiter,
		// Clients with a login of their own can use an upstream cluster that the sidecar cannot log in to.
		upstreamReached: !brokers.At.IsZero() || errors.Is(err, upstream.ErrLoginRequired),
		upstreamHasID:   brokers.ClusterID != "",
		upstreamErr:     err,
	}.problem()
	if problem == nil {
		s.setJoined()
	}
	return problem
}

// joinedValue returns the value of joinedKey. A pod with a new revision or --upstream must join again, even if it
// keeps its volume.
func (s *Sidecar) joinedValue() string {
	seeds := slices.Sorted(slices.Values(s.config.Upstream.Seeds))
	return "revision " + s.config.Peers.Revision + " upstream " + strings.Join(seeds, ",")
}

// setJoined records that the sidecar has joined, so that a restart during an outage does not make it unready.
func (s *Sidecar) setJoined() {
	if len(s.config.Peers.Join) > 0 {
		if err := s.node().Local().Put(joinedKey, []byte(s.joinedValue())); err != nil {
			s.logger.Debug("cannot record that the sidecar has joined its cluster", "err", err)
		}
	}
	s.joined.Store(true)
}

// openJoined restores the state of /readyz?joined and /readyz?consumers.
func (s *Sidecar) openJoined() error {
	value, _ := s.node().Local().Get(joinedKey) // after an error, the sidecar only has to join again
	s.consumers.hadPassed = s.hadConsumersPassed()
	s.joined.Store(string(value) == s.joinedValue() || s.consumers.hadPassed)
	if len(s.config.Peers.Join) > 0 && !s.joined.Load() {
		s.start(s.logJoining)
	}
	return nil
}

// logJoining logs what keeps the sidecar from joining its cluster, because the kubelet reports only the status code of
// a failed probe. Most causes also occur in a normal start, so they are warnings only after joinWarnAfter.
func (s *Sidecar) logJoining(ctx context.Context) {
	poll := time.NewTicker(joinPollInterval)
	defer poll.Stop()
	logged := map[string]slog.Level{} // by cause
	for {
		select {
		case <-poll.C:
		case <-ctx.Done():
			return
		}

		problem := s.joinProblem()
		waited := time.Since(s.openedAt)
		if problem == nil {
			s.logger.Info("joined the cluster", "after", waited.Round(time.Millisecond))
			return
		}

		level := slog.LevelInfo
		if waited >= joinWarnAfter {
			level = slog.LevelWarn
		}
		lastLevel, wasLogged := logged[problem.cause]
		isRepeat := wasLogged && lastLevel == level
		isStillNormal := problem.normal && waited < joinQuietFor
		if isRepeat || isStillNormal {
			continue
		}

		logged[problem.cause] = level
		s.logger.Log(ctx, level, "waiting to join the cluster", "why", problem.cause, "detail", problem.detail,
			"join", strings.Join(s.config.Peers.Join, ","), "hint", cmp.Or(problem.hint, "run 'offset-sidecar status'"))
	}
}
