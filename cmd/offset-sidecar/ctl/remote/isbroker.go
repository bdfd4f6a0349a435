package remote

import (
	"context"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Kafka 4 forwards the requests that only sidecars serve to the KRaft controller, which may be down. But a broker itself
// rejects one that names a resource twice, and logs nothing (ConfigAdminManager.preprocess). No sidecar of any version
// forwards a migration request to Kafka, so only a broker responds like that.

const kafkaRepeatedResource = "Each resource must appear at most once."

// brokerProbeTimeout limits the wait for a sidecar that has no coordinator.
const brokerProbeTimeout = 3 * time.Second

// brokerProbe returns a request that changes nothing anywhere.
func brokerProbe() *kmsg.IncrementalAlterConfigsRequest {
	return command.HomesRequest(command.WarningQuery, []string{api.CommandClientID, api.CommandClientID}, true)
}

func isFromBroker(probed *kmsg.IncrementalAlterConfigsResponse) bool {
	return slices.ContainsFunc(probed.Resources, func(r kmsg.IncrementalAlterConfigsResponseResource) bool {
		return r.ErrorCode == kerr.InvalidRequest.Code && r.ErrorMessage != nil && *r.ErrorMessage == kafkaRepeatedResource
	})
}

// ProbeForBroker reports whether the seed is certainly a Kafka broker. Other brokers, and old ones, are not recognized.
func (k *Kafka) ProbeForBroker(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, brokerProbeTimeout)
	defer cancel()

	response, err := k.Raw.AskSeed(ctx, brokerProbe())
	return err == nil && isFromBroker(response.(*kmsg.IncrementalAlterConfigsResponse))
}
