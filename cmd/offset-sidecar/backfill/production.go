package backfill

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/preflight"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/twmb/franz-go/pkg/kadm"
)

const (
	watchInterval = 250 * time.Millisecond
	// watchTimeout limits one look at production's group. The first one delays the backfill.
	watchTimeout = 5 * time.Second
)

// watchProduction sends an error to found if a new member from this host appears in the real group before ctx ends. It
// returns once it knows the present members, or with the reason why it cannot watch.
func watchProduction(ctx context.Context, config *settings.Config, id string, found chan<- error) error {
	k, err := preflight.Connect(ctx, config)
	if err != nil {
		return err
	}
	own, ownErr := ownAddresses(ctx, config)
	before, err := membersOf(ctx, k, id)
	if err := errors.Join(ownErr, err); err != nil {
		k.Close()
		return err
	}

	go func() {
		defer k.Close()
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(watchInterval):
			}
			members, _ := membersOf(ctx, k, id)
			if strays := newLocalMembers(before, members, own); len(strays) > 0 {
				found <- fmt.Errorf("a consumer on this host has joined production's group %s (%s), so the copy was "+
					"stopped. If production has just started here, run the command again. Otherwise the copy has an "+
					"address of its own, and may have processed some of production's records: make it use "+
					"KAFKA_BOOTSTRAP_SERVERS",
					phrase.Group(id), remote.FormatMembers(strays))
				return
			}
		}
	}()
	return nil
}

func membersOf(ctx context.Context, k *remote.Kafka, id string) ([]remote.Member, error) {
	ctx, cancel := context.WithTimeout(ctx, watchTimeout)
	defer cancel()
	return k.Members(ctx, kadm.ListedGroup{Group: id})
}

// newLocalMembers returns the consumers at one of this host's addresses that were not members before.
func newLocalMembers(before, now []remote.Member, own []netip.Addr) (found []remote.Member) {
	for _, m := range now {
		host, _ := netip.ParseAddr(m.Host)
		isLocal := slices.Contains(own, host.Unmap().WithZone(""))
		isOld := slices.ContainsFunc(before, func(old remote.Member) bool { return old.ID == m.ID })
		isPlaceholder := len(remote.ClaimingClusters([]remote.Member{m})) > 0
		if isLocal && !isOld && !isPlaceholder {
			found = append(found, m)
		}
	}
	return found
}

// ownAddresses returns the addresses under which a broker can see this host. The loopback addresses count only if the
// brokers are on this host too.
func ownAddresses(ctx context.Context, config *settings.Config) (own []netip.Addr, err error) {
	addrs, err := net.InterfaceAddrs()
	if err != nil {
		return nil, err
	}
	for _, addr := range addrs {
		if prefix, err := netip.ParsePrefix(addr.String()); err == nil {
			own = append(own, prefix.Addr())
		}
	}

	ctx, cancel := context.WithTimeout(ctx, watchTimeout)
	defer cancel()
	for _, seed := range config.Upstream.Seeds {
		conn, err := config.Net.Dial(ctx, "tcp", seed)
		if err != nil {
			continue
		}
		broker, _ := netip.ParseAddrPort(conn.RemoteAddr().String())
		_ = conn.Close()
		if broker.Addr().IsLoopback() || slices.Contains(own, broker.Addr()) {
			return own, nil
		}
		break
	}
	return slices.DeleteFunc(own, netip.Addr.IsLoopback), nil
}
