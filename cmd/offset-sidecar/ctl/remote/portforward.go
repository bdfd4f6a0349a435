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

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/identify"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/settings"
	"github.com/twmb/franz-go/pkg/kgo"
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

// brokerForwardHint returns the ForwardHint for all ports of the sidecar at seed, or "" if it does not respond.
func (k *Kafka) brokerForwardHint(ctx context.Context, seed string, opts []kgo.Opt) string {
	client, err := kgo.NewClient(append(opts, kgo.SeedBrokers(seed))...) // k's client is in the middle of a dial
	if err != nil {
		return ""
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, identify.Timeout)
	defer cancel()
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{}
	resp, err := req.RequestWith(ctx, client.SeedBrokers()[0])
	if err != nil {
		return ""
	}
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
