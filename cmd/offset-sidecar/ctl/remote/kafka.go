package remote

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/internal/dns"
	"github.com/offset-sidecar/offset-sidecar/internal/hostnet"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/identify"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/upstream/auth"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
	"github.com/urfave/cli/v2"
)

const (
	connectTimeout  = 5 * time.Second
	responseTimeout = 10 * time.Second // for one attempt, including a new connection
	retryInterval   = 250 * time.Millisecond

	softwareName    = "offset-sidecar"
	softwareVersion = "1"
)

// RetryTimeout is how long a request is retried while its broker or coordinator is unavailable.
const RetryTimeout = 15 * time.Second

// BootstrapFlag is --bootstrap and --command-config, for subcommands that use the Kafka protocol.
var BootstrapFlag = []cli.Flag{&cli.StringFlag{
	Name:        "bootstrap",
	Usage:       "`HOST:PORT` of a sidecar or a Kafka broker",
	DefaultText: "the sidecar's --listen address",
}, &cli.StringFlag{
	Name:  "command-config",
	Usage: "Kafka client properties `FILE` with the TLS and SASL settings for --bootstrap",
}}

// configFlags maps each flag with Kafka addresses to the flag with their client properties file.
var configFlags = map[string]string{
	"--upstream": "--upstream-config", "--bootstrap": "--command-config", "--from": "--from-config",
}

// LoginError is the failure to connect without credentials to a server that requires them.
type LoginError struct{ error }

// Kafka is an admin client for a Kafka cluster or a sidecar. Prefer its own methods and Raw to those of kadm, which
// can fail because of any broker.
type Kafka struct {
	*kadm.Client
	Raw   *Client
	Label string // "--bootstrap 127.0.0.1:19092"

	// AddressArgs are the flags with which a suggested command reaches the same --bootstrap.
	AddressArgs []string

	AdminAddr string       // admin address of the local sidecar, which may not be the one connected to
	Net       hostnet.Host // from which it connects

	forwardHint *atomic.Pointer[func() string] // see ExplainRefusedPorts
}

// Connect returns a client after checking that a broker responds at addrs. A nil security means no TLS and no SASL.
func Connect(ctx context.Context, from hostnet.Host, flag, addrs string, security *auth.Config) (*Kafka, error) {
	var seeds []string
	if err := settings.ParseHostPorts(&seeds, addrs); err != nil {
		return nil, exit.UsageError(fmt.Errorf("%s: %w", flag, err))
	}
	if len(seeds) == 0 {
		return nil, exit.UsageError(fmt.Errorf("%s HOST:PORT is missing", flag))
	}

	k := &Kafka{Label: flag + " " + addrs, Net: from, forwardHint: new(atomic.Pointer[func() string])}
	list := &seedList{addrs: seeds, opts: clientOpts(security, k.dialer(seeds))}
	seed, err := list.firstToRespond(ctx)
	if err != nil {
		return nil, k.connectError(ctx, flag, seed, security, err)
	}
	list.current = seed

	k.Raw, err = newClient(list)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", flag, err)
	}
	k.Client = kadm.NewClient(k.Raw.Client)

	pingCtx, cancel := dns.WithTimeout(ctx, connectTimeout)
	defer cancel()
	if err := k.Raw.Ping(pingCtx); err != nil {
		k.Close()
		return nil, k.connectError(ctx, flag, seed, security, err)
	}
	k.lookUpBrokers(pingCtx)
	return k, nil
}

// lookUpBrokers resolves the names of all brokers at once, so that a slow name server uses up no request's time. It
// leaves errors to the requests that need a broker.
func (k *Kafka) lookUpBrokers(ctx context.Context) {
	resp, err := metadataRequest().RequestWith(ctx, k.Raw.SeedBrokers()[0])
	if err != nil {
		return
	}

	var addrs []string
	for _, b := range resp.Brokers {
		addrs = append(addrs, net.JoinHostPort(b.Host, strconv.Itoa(int(b.Port))))
	}
	k.Net.LookupAll(ctx, addrs)
}

func clientOpts(security *auth.Config, dial auth.DialFunc) []kgo.Opt {
	// Later versions use topic ids, and cannot name a deleted topic's offsets.
	byName := kversion.Stable()
	byName.SetMaxKeyVersion(int16(kmsg.OffsetCommit), 9)
	byName.SetMaxKeyVersion(int16(kmsg.OffsetFetch), firstBatchedFetch)

	return append(security.Opts(dial), kgo.MaxVersions(byName),
		kgo.ClientID(api.CommandClientID), kgo.SoftwareNameAndVersion(softwareName, softwareVersion),
		kgo.RetryTimeout(RetryTimeout), kgo.DisableClientMetrics())
}

// dialer returns a function that dials, and adds the likely fix if it cannot reach an advertised address.
func (k *Kafka) dialer(seeds []string) auth.DialFunc {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		ctx, cancel := dns.WithTimeout(ctx, connectTimeout)
		defer cancel()

		conn, err := k.Net.Dial(ctx, network, addr)
		if err == nil || slices.Contains(seeds, addr) {
			return conn, err
		}

		hint := "; check that this broker is running, and that its advertised.listeners is reachable from this host"
		if forwardHint := k.forwardHint.Load(); forwardHint != nil && RefusedLocally(addr, err) {
			hint = cmp.Or((*forwardHint)(), hint)
		}
		return nil, fmt.Errorf("%w%s", err, hint)
	}
}

// connectError probes a seed to explain why connecting to it has failed.
func (k *Kafka) connectError(ctx context.Context, flag, seed string, security *auth.Config, err error) error {
	server := identify.At(ctx, k.Net, seed, security)
	fix := strings.NewReplacer("--upstream-config", configFlags[flag], "--upstream", flag).Replace(server.Fix)
	if flag == "--bootstrap" && RefusedLocally(seed, err) {
		fix += ForwardHint("this port", settings.PortOf(seed)) +
			", adding each broker's port (the pod's --listen port + 1 + broker id mod 256)"
	}

	switch {
	case ctx.Err() != nil:
	case len(server.SASL) > 0:
		return LoginError{fmt.Errorf("%s requires SASL authentication (%s); "+
			"set %s to a client properties file with credentials",
			k.Label, strings.Join(server.SASL, ", "), configFlags[flag])}
	case server.LoginFailed:
		return fmt.Errorf("cannot authenticate to %s: %s; %s", k.Label, server.Problem, fix)
	case !server.Kafka:
		return fmt.Errorf("cannot reach a Kafka broker at %s: %s; %s", k.Label, server.Problem, fix)
	}
	return k.WrapErr("connecting", err)
}

// WithClientID returns another client for the same cluster. The caller closes it.
func (k *Kafka) WithClientID(id string) (*Kafka, error) {
	client, err := newClient(k.Raw.seeds.clone(), kgo.ClientID(id))
	if err != nil {
		return nil, err
	}
	other := *k
	other.Client, other.Raw = kadm.NewClient(client.Client), client
	return &other, nil
}

// ConnectWithFile is Connect with the properties file that belongs to flag, if one is set.
func ConnectWithFile(ctx context.Context, c *subcommand.Invocation, flag, addrs string) (_ *Kafka, err error) {
	var security *auth.Config
	if path := c.String(strings.TrimPrefix(configFlags[flag], "--")); path != "" {
		if security, err = auth.Load(path); err != nil {
			return nil, exit.UsageError(fmt.Errorf("%s %q: %w", configFlags[flag], path, err))
		}
	}

	k, err := Connect(ctx, c.Net, flag, addrs, security)
	if err == nil && flag == "--bootstrap" {
		k.AddressArgs = AddressArgs(c)
	}
	return k, err
}

// WrapErr adds the client's address and the failed operation to err.
func (k *Kafka) WrapErr(what string, err error) error {
	if shards := (*kadm.ShardErrors)(nil); errors.As(err, &shards) && len(shards.Errs) == 1 {
		err = shards.Errs[0].Err // drop the count of failed brokers
	}
	switch {
	case errors.Is(err, context.Canceled):
		err = errors.New("interrupted")
	case isTimeout(err):
		err = fmt.Errorf("timed out; if this is a sidecar, check 'offset-sidecar status' (%w)", err)
	}
	return fmt.Errorf("%s: %s: %w", k.Label, phrase.Escape(what), err)
}

// ConnectBySettings connects to --upstream with the sidecar's login.
func ConnectBySettings(ctx context.Context, config *settings.Config) (*Kafka, error) {
	seeds := strings.Join(config.Upstream.Seeds, ",")
	return Connect(ctx, config.Net, "--upstream", seeds, config.Upstream.Security)
}
