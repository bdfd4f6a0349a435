package sidecars

import (
	"context"
	"slices"
	"strconv"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/sidecar/identify"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// forwardHint returns the [remote.ForwardHint] for all ports of the seed, or "" if that is not a sidecar. It is called
// in the middle of a dial to a broker, so it must ask only the seed.
func (c *Client) forwardHint() string {
	ctx, cancel := context.WithTimeout(context.Background(), identify.Timeout)
	defer cancel()

	brokers := &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{}}
	metadata, err := brokers.RequestWith(ctx, c.Kafka.Raw.SeedBrokers()[0])
	if err != nil || !c.isSeedSidecar(ctx) {
		return ""
	}

	local := settings.PortOf(c.Kafka.Raw.Seed())
	standard := settings.PortOf(settings.DefaultOf("listen"))
	bootstrap := local
	var ports []string
	for _, b := range metadata.Brokers {
		ports = append(ports, strconv.Itoa(int(b.Port)))
		if listen := strconv.Itoa(int(b.Port - 1 - b.NodeID%256)); listen == standard && local != standard {
			bootstrap = local + ":" + standard // it is forwarded under another number
		}
	}
	slices.Sort(ports)
	ports = slices.Insert(ports, 0, bootstrap)
	if port := settings.PortOf(c.Kafka.AdminAddr); port != "" && port != "0" {
		ports = slices.Insert(ports, 0, port)
	}
	return remote.ForwardHint("its admin port, its bootstrap port and each broker's port, which must keep its number",
		ports...)
}

// isSeedSidecar reports whether the seed serves a view.
func (c *Client) isSeedSidecar(ctx context.Context) bool {
	seed := c.Kafka.Raw.SeedBrokers()[0]
	if probed, err := seed.Request(ctx, brokerProbe()); err == nil && isFromBroker(probed) {
		return false
	}

	response, err := seed.Request(ctx, api.ViewRequest(api.SidecarView, AnyGroup))
	return err == nil && slices.ContainsFunc(groupResponsesOf(response), func(r groupResponse) bool {
		_, err := r.viewResult()
		return err == nil
	})
}
