// Package stray watches the real group of a backfill for a copy of the application that has ignored its worker's address.
package stray

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/twmb/franz-go/pkg/kadm"
)

// A copy of the application that has ignored its worker's address shows as a new member from this host. In a pod, the host
// is the pod. The watch cannot see it if the login may not describe the group, or if the address is translated on the way
// to the broker.

const (
	watchInterval = 250 * time.Millisecond
	// watchTimeout limits one look at production's group. The first one delays the backfill.
	watchTimeout = 5 * time.Second
)

// Watch calls found once, with the new members from this host, if any appear in the real group before ctx ends. It
// returns once it knows the present members, or with the reason why it cannot watch.
func Watch(ctx context.Context, config *settings.Config, id string, found func(members string)) error {
	k, err := remote.ConnectBySettings(ctx, config)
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
				found(remote.FormatMembers(strays))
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
		isLocal := slices.Contains(own, addressOf(m).Unmap().WithZone(""))
		isOld := slices.ContainsFunc(before, func(old remote.Member) bool { return old.ID == m.ID })
		if isLocal && !isOld && !m.IsPlaceholder() {
			found = append(found, m)
		}
	}
	return found
}

// addressOf returns a member's address. Unlike Kafka, the embedded broker reports it with a port.
func addressOf(m remote.Member) netip.Addr {
	if withPort, err := netip.ParseAddrPort(m.Host); err == nil {
		return withPort.Addr()
	}
	addr, _ := netip.ParseAddr(m.Host)
	return addr
}

// ownAddresses returns the addresses under which a broker can see this host. The loopback addresses count only if the
// brokers are on this host too.
func ownAddresses(ctx context.Context, config *settings.Config) (own []netip.Addr, err error) {
	addrs, err := config.Net.InterfaceAddrs()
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
