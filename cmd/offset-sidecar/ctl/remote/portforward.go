package remote

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
	"github.com/offset-sidecar/offset-sidecar/sidecar/identify"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// RefusedLocally reports whether err means that nothing listens on a loopback address, as when it is not forwarded.
func RefusedLocally(addr string, err error) bool {
	host, _, _ := net.SplitHostPort(addr)
	return settings.IsLoopback(host) && errors.Is(err, syscall.ECONNREFUSED)
}

// ForwardHint returns a suffix for an error message. what describes the ports.
func ForwardHint(what string, ports ...string) string {
	return fmt.Sprintf("; if the sidecar is in a pod, forward %s: 'kubectl port-forward POD %s'",
		what, strings.Join(ports, " "))
}

// isSidecar reports whether the seed accepts a request that only sidecars serve. Older ones serve only the second.
func (k *Kafka) isSidecar(ctx context.Context) bool {
	probed, err := brokerProbe().RequestWith(ctx, k.Raw.SeedBrokers()[0])
	if err == nil && isFromBroker(probed) {
		return false
	}

	for _, req := range []*kmsg.IncrementalAlterConfigsRequest{
		api.ViewRequest(api.SidecarView, api.CommandClientID),
		command.HomesRequest(OwnerSidecars, []string{api.CommandClientID}, true),
	} {
		resp, err := req.RequestWith(ctx, k.Raw.SeedBrokers()[0])
		if err != nil || len(resp.Resources) != 1 {
			return false
		}
		if result := resp.Resources[0]; result.ErrorCode == 0 && result.ErrorMessage != nil {
			return true
		}
	}
	return false
}

// brokerForwardHint returns the ForwardHint for all ports of the seed, or "" if that is not a sidecar. It is called in
// the middle of a dial to a broker, so it must ask only the seed.
func (k *Kafka) brokerForwardHint() string {
	if k.Raw == nil {
		return ""
	}
	ctx, cancel := context.WithTimeout(context.Background(), identify.Timeout)
	defer cancel()
	resp, err := metadataRequest().RequestWith(ctx, k.Raw.SeedBrokers()[0])
	if err != nil || !k.isSidecar(ctx) {
		return ""
	}

	seed := k.Raw.seeds.clone().current
	local, standard := settings.PortOf(seed), settings.PortOf(settings.DefaultOf("listen"))
	bootstrap := local
	var ports []string
	for _, b := range resp.Brokers {
		ports = append(ports, strconv.Itoa(int(b.Port)))
		if listen := strconv.Itoa(int(b.Port - 1 - b.NodeID%256)); listen == standard && local != standard {
			bootstrap = local + ":" + standard // it is forwarded under another number
		}
	}
	slices.Sort(ports)
	ports = slices.Insert(ports, 0, bootstrap)
	if port := settings.PortOf(k.AdminAddr); port != "" && port != "0" {
		ports = slices.Insert(ports, 0, port)
	}
	return ForwardHint("its admin port, its bootstrap port and each broker's port, which must keep its number",
		ports...)
}
