package daemon

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"syscall"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/replicate"
)

// peering is what replicate is told of the other sidecars; nil for a sidecar that stays alone.
func (s *Sidecar) peering() (*replicate.ClusterConfig, error) {
	cluster, err := s.config.ClusterConfig()
	if cluster == nil || err != nil {
		return nil, err
	}
	cluster.Level = consumerLevel
	p := &s.config.Peers
	for _, bound := range []struct{ flag, addr string }{{"--gossip", p.Gossip}, {"--peer", p.Peer}} {
		l, err := net.Listen("tcp", bound.addr)
		if err == nil {
			_ = l.Close() // replicate binds it again
			continue
		}
		if errors.Is(err, syscall.EADDRINUSE) && len(p.Join) == 0 && !s.config.Given("gossip") && !s.config.Given("peer") {
			s.logger.Warn("another process uses the default port of "+bound.flag+", perhaps another sidecar: this one runs alone, and no other can join it; "+
				"to run several, set --gossip and --peer", "addr", bound.addr)
			return nil, nil
		}
		return nil, settings.BindError(bound.flag, bound.addr, err)
	}
	if host, _, _ := net.SplitHostPort(p.Gossip); len(p.Keyring) == 0 && p.Token == "" && !settings.Loopback(host) {
		s.logger.Warn("the gossip is not encrypted: every program that reaches --gossip can see and change the list of sidecars; set --gossip-key-file", "gossip", p.Gossip)
	}
	if p.Arbiter {
		cluster.Arbiter = s.arbitrate
	}
	cluster.Forwarded = func(conn net.Conn, from string) {
		select {
		case <-s.serving:
			s.proxy.ServePeer(conn, from)
		case <-s.closing:
			_ = conn.Close()
		}
	}
	return cluster, nil
}

// decisions is the topic of the upstream that tells who has founded the cluster.
func (s *Sidecar) decisions() string { return "__offset_sidecar." + s.config.Cluster }

// foundingStands is how long no other sidecar may begin the cluster in place of the chosen one, which begins at once.
const foundingStands = 6 * time.Second

// arbitrate is --bootstrap-arbiter upstream. It is decided anew who founds the cluster when the one who did is missing and,
// as the upstream says, no other is active either.
func (s *Sidecar) arbitrate(ctx context.Context, proposal, missing string) (winner string, err error) {
	anew := false
	if missing != "" {
		select {
		case <-s.serving: // only then there is a mirror
		case <-ctx.Done():
			return "", ctx.Err()
		}
		if s.mirror == nil {
			return missing, nil
		}
		if anew, err = s.mirror.Alone(ctx); err != nil {
			return "", fmt.Errorf("%s has founded the cluster, and it is not here; whether another one of it is active cannot be told: %w; "+
				"if all are lost for good, delete the topic %s of the upstream", missing, err, s.decisions())
		}
	}
	asked := time.Now()
	decision, err := s.upstream.Decide(ctx, s.decisions(), proposal, foundingStands, anew)
	if err == nil && decision.Winner == proposal && (!decision.New || time.Since(asked) > foundingStands*2/3) {
		return "", errors.New("this sidecar was chosen a while ago; it has to be chosen anew, as another may be by now")
	}
	return decision.Winner, err
}

// openingError names the flag behind an error of replicate.Open, which names those of the peers itself.
func (s *Sidecar) openingError(err error) error {
	p := &s.config.Peers
	for _, bound := range []struct{ flag, addr string }{{"--gossip", p.Gossip}, {"--peer", p.Peer}} {
		if strings.HasPrefix(err.Error(), bound.flag) {
			if named := settings.BindError(bound.flag, bound.addr, err); errors.Is(err, syscall.EADDRINUSE) || errors.Is(err, syscall.EADDRNOTAVAIL) {
				return named
			}
			return err
		}
	}
	return fmt.Errorf("--data-dir: %w%s", err, ownerAdvice(s.config, err))
}

// announceActive tells the other sidecars, at once, whenever this one's coordinator becomes active or no longer is.
func (s *Sidecar) announceActive(ctx context.Context) {
	for {
		status := s.coordinator.Status()
		s.node.Announce(status.Active, status.Term)
		select {
		case <-status.Changed:
		case <-ctx.Done():
			return
		}
	}
}
