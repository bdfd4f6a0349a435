package groups

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/internal/hostnet"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/sidecar/status"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// server is what responds at --bootstrap.
type server struct {
	kind serverKind
	// SidecarInfo is empty unless the kind is currentSidecar.
	api.SidecarInfo
}

type serverKind int

const (
	plainBroker  serverKind = iota
	olderSidecar            // it serves reports only on its admin port, and hides Kafka's offsets topic
	currentSidecar
)

// identify returns what k is connected to, and remembers it. id is the command's group, which the login may be
// limited to.
func (k *kafkaClient) identify(ctx context.Context, id string) (*server, error) {
	if k.server != nil {
		return k.server, nil
	}

	// Only a current sidecar describes itself.
	if result, _ := k.requestView(ctx, api.SidecarView, id); result != nil {
		k.server = &server{kind: currentSidecar}
		err := json.Unmarshal(result.Body, &k.server.SidecarInfo)
		return k.server, err
	}

	isSidecar, err := k.isOlderSidecar(ctx, id)
	if err != nil {
		return nil, err
	}
	k.server = &server{kind: plainBroker}
	if isSidecar {
		k.server.kind = olderSidecar
	}
	return k.server, nil
}

// isKnownBroker reports whether k is certainly connected to a broker. That gets no request for sidecars, because it would
// wait for its controller.
func (k *kafkaClient) isKnownBroker(ctx context.Context) bool {
	k.probeOnce.Do(func() { k.probedAsBroker = k.ProbeForBroker(ctx) })
	return k.probedAsBroker
}

// isOlderSidecar distinguishes an older sidecar from a broker, by sending requests that only sidecars understand.
func (k *kafkaClient) isOlderSidecar(ctx context.Context, id string) (bool, error) {
	// In front of a broker that lacks those requests, an older sidecar lacks them too. Only its ports reveal it.
	if k.predatesControl(ctx) {
		metadata, _ := k.BrokerMetadata(ctx)
		sidecar := sidecarAt(k.Net, k.AdminAddr)
		return sidecar != nil && servesPorts(sidecar, metadata.Brokers), nil
	}

	_, err := k.groupStateWithRetries(ctx, id)
	switch {
	case err == nil:
		return true, nil
	case errors.Is(err, kerr.GroupIDNotFound), isSidecarDenial(err):
		return true, nil
	case errors.Is(err, errNoControl):
		// A sidecar that is too old for seeks and pauses still knows migrations.
		owners, _ := k.queryOwners(ctx, id)
		return owners[id] != "", nil
	case isRefusal(err):
		// This is a broker's denial.
		return false, nil
	}
	return false, err
}

// queryOwners asks who owns the groups, with a dry run of their adoption.
func (k *kafkaClient) queryOwners(ctx context.Context, ids ...string) (owners map[string]string, refused error) {
	if k.isKnownBroker(ctx) {
		return nil, remote.ErrKafkaBroker
	}
	const queryOnly = true
	return k.RequestOwners(ctx, remote.OwnerSidecars, ids, queryOnly)
}

// sidecarAt returns the status of the sidecar at an admin address, or nil if none responds there.
func sidecarAt(from hostnet.Host, adminAddr string) *status.Sidecar {
	var sidecar status.Sidecar
	if err := admin.FetchJSON(from, adminAddr, "/status", &sidecar); err != nil {
		return nil
	}
	return &sidecar
}

// servesPorts reports whether the advertised brokers are ports of this sidecar, which has a listener for each broker.
func servesPorts(sidecar *status.Sidecar, brokers kadm.BrokerDetails) bool {
	return slices.ContainsFunc(brokers, func(broker kadm.BrokerDetail) bool {
		listener := sidecar.Upstream.Listeners[strconv.Itoa(int(broker.NodeID))]
		return settings.PortOf(listener) == strconv.Itoa(int(broker.Port))
	})
}

// predatesControl reports whether the server is known to lack the request that carries commands.
func (k *kafkaClient) predatesControl(ctx context.Context) bool {
	versions, _ := remote.VersionsRequest().RequestWith(ctx, k.Raw)
	return versions != nil && !slices.ContainsFunc(versions.ApiKeys, func(key kmsg.ApiVersionsResponseApiKey) bool {
		return key.ApiKey == kmsg.IncrementalAlterConfigs.Int16()
	})
}

// checkControl returns an error unless --bootstrap is a sidecar whose cluster knows live seeks and pauses. what names
// the flag or subcommand that needs them.
func (k *kafkaClient) checkControl(ctx context.Context, id, what string) error {
	if k.predatesControl(ctx) {
		return fmt.Errorf("%s is a Kafka broker before 2.3, or an older sidecar in front of one; "+
			"%s needs the --listen address of a sidecar of this version", k.Label, what)
	}

	_, err := k.groupStateWithRetries(ctx, id)
	isBrokerDenial := errors.Is(err, kerr.GroupAuthorizationFailed) && !isSidecarDenial(err)
	switch {
	case isBrokerDenial:
		return k.needsSidecarError(what)
	case err == nil || isRefusal(err):
		// Even a refusal shows that the request was understood. The command itself will report it.
		return nil
	case !errors.Is(err, errNoControl):
		return err
	}

	// The server is a broker or an older sidecar. Only a sidecar accepts a migration, or gives a reason to refuse it.
	owners, refused := k.queryOwners(ctx, id)
	if len(owners) > 0 || errors.Is(refused, kerr.InvalidRequest) {
		return fmt.Errorf("the sidecars at %s run an older version, which does not support %s; "+
			"upgrade all of them first ('offset-sidecar members' lists the versions)", k.Label, what)
	}
	if refused != nil && !errors.Is(refused, remote.ErrKafkaBroker) {
		return refused
	}
	return k.needsSidecarError(what)
}

func (k *kafkaClient) needsSidecarError(what string) error {
	return fmt.Errorf("%s is a Kafka broker, and %s needs a sidecar; set --bootstrap to a sidecar's --listen address",
		k.Label, what)
}
