package remote

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/upstream/auth"
)

// ErrNoSidecarLogin means that a command runs neither in a sidecar's container nor with its settings.
var ErrNoSidecarLogin = errors.New("this command does not have the sidecar's login")

// ConnectUpstream connects to the cluster behind the sidecar k, with the file that has the sidecar's login. That works
// only for a user who can read the file.
func (k *Kafka) ConnectUpstream(ctx context.Context, c *subcommand.Invocation) (*Kafka, error) {
	seeds, security, err := sidecarLogin(ctx, c)
	if err != nil {
		return nil, err
	}
	if len(seeds) == 0 || !security.HasCredentials() {
		return nil, ErrNoSidecarLogin
	}

	direct, err := Connect(ctx, c.Net, "--upstream", strings.Join(seeds, ","), security)
	if err != nil {
		return nil, err
	}
	if err := k.checkSameCluster(ctx, direct); err != nil {
		direct.Close()
		return nil, err
	}
	return direct, nil
}

func (k *Kafka) checkSameCluster(ctx context.Context, other *Kafka) error {
	ours, err := metadataRequest().RequestWith(ctx, k.Raw)
	if err != nil {
		return err
	}
	theirs, err := metadataRequest().RequestWith(ctx, other.Raw)
	if err != nil {
		return err
	}
	if ours.ClusterID == nil || theirs.ClusterID == nil || *ours.ClusterID != *theirs.ClusterID {
		return fmt.Errorf("%s is not the Kafka cluster behind this sidecar; correct that setting, or remove it", other.Label)
	}
	return nil
}

// sidecarLogin returns --upstream and --upstream-config of the sidecar in this container, or else those in the
// environment and in --config. No other sidecar is asked: it could have this process send any login file to any address.
func sidecarLogin(ctx context.Context, c *subcommand.Invocation) (seeds []string, _ *auth.Config, _ error) {
	config, err := c.LoadSettings("run")
	if err != nil {
		return nil, nil, err
	}
	login, found := containerLogin(ctx, settings.ContainerSocket(c.Lookup))
	if !found || login.File == "" {
		return config.Upstream.Seeds, config.Upstream.Security, nil
	}

	security, err := auth.Load(login.File)
	if err != nil {
		return nil, nil, fmt.Errorf("the sidecar's --upstream-config: %w", err)
	}
	return login.Seeds, security, nil
}

// containerLogin asks the sidecar at a container's socket, whose flags a command cannot see.
func containerLogin(ctx context.Context, socket string) (login admin.UpstreamLogin, found bool) {
	if socket == "" {
		return login, false
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://container/upstream", nil)
	if err != nil {
		return login, false
	}

	client := http.Client{Timeout: connectTimeout, Transport: UnixTransport(socket)}
	resp, err := client.Do(req)
	if err != nil {
		return login, false
	}
	body, err := admin.ReadResponse(resp)
	found = err == nil && json.Unmarshal(body, &login) == nil
	return login, found
}

// UnixTransport returns the transport for requests to a container's socket.
func UnixTransport(socket string) *http.Transport {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}
	return &http.Transport{DisableKeepAlives: true, DialContext: dial}
}
