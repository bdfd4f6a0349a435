package settings

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/dns"
	"github.com/offset-sidecar/offset-sidecar/internal/hostnet"
	"github.com/offset-sidecar/offset-sidecar/replicate"
)

// Default addresses for peer traffic.
const (
	defaultGossip = "127.0.0.1:7946"
	defaultPeer   = "127.0.0.1:7947"
)

// loopbackLookupTimeout is how long a name may take to resolve to loopback. Such names are usually in /etc/hosts.
const loopbackLookupTimeout = 3 * time.Second

// PeersConfig holds the clustering settings.
type PeersConfig struct {
	Join            []string // host:port
	BootstrapExpect int
	Arbiter         bool          // --bootstrap-arbiter upstream
	AutoRecover     bool          // --auto-recover
	RecoverWait     time.Duration // --auto-recover-wait
	Gossip, Peer    string
	Advertise       string // "" = the bound address
	MaxVoters       int
	Role            string // the requested role: "" (auto), client or anchor
	Quorum          bool   // --commit-acks quorum
	Zone, Machine   string
	Revision        string
	Pod             string // $POD_NAME
	PodUID          string // $POD_UID
	Spot            bool

	CertFile, KeyFile, CAFile string
	GossipKeyFile             string
	Token, TokenFile          string
	Insecure                  bool

	Keyring [][]byte // read from GossipKeyFile
	podIP   string   // $POD_IP, if it is a valid address
}

// mutualTLS reports whether the peer port is configured with certificates.
func (p *PeersConfig) mutualTLS() bool { return p.CertFile != "" && p.KeyFile != "" && p.CAFile != "" }

// PodIdentity returns all that the environment has to tell this pod from another.
func (p *PeersConfig) PodIdentity() string { return p.Pod + "," + p.PodUID + "," + p.podIP }

// IsSet reports whether the named setting was set explicitly.
func (c *Config) IsSet(name string) bool {
	o, ok := c.Origins[name]
	return ok && o.isSet
}

// ResolvePeers completes c.Peers from the environment, the token file and the gossip key file.
func (c *Config) ResolvePeers(lookup func(string) (string, bool)) error {
	p := &c.Peers
	if ip, ok := lookup("POD_IP"); ok && net.ParseIP(ip) != nil {
		p.podIP = ip
	}
	p.Pod, _ = lookup("POD_NAME")
	p.PodUID, _ = lookup("POD_UID")
	if p.Machine == "" {
		if name, ok := lookup("NODE_NAME"); ok && parseTag(&p.Machine, name) == nil {
			p.Machine = name
		} else if name, err := os.Hostname(); err == nil && parseTag(&p.Machine, name) == nil {
			p.Machine = name
		}
	}
	if p.podIP != "" && slices.ContainsFunc(p.Join, c.mayBeRemote) {
		if !c.IsSet("gossip") {
			p.Gossip = net.JoinHostPort(p.podIP, PortOf(defaultGossip))
		}
		if !c.IsSet("peer") {
			p.Peer = net.JoinHostPort(p.podIP, PortOf(defaultPeer))
		}
	}
	if err := p.readToken(); err != nil {
		return err
	}
	var err error
	p.Keyring, err = p.readKeyring()
	return err
}

func (p *PeersConfig) readToken() error {
	if p.TokenFile == "" {
		return nil
	}
	if p.Token != "" {
		return fmt.Errorf("--join-token and --join-token-file are mutually exclusive")
	}

	content, err := readSecretFile("--join-token-file", p.TokenFile)
	if err != nil {
		return err
	}
	p.Token = strings.TrimSpace(string(content))
	if p.Token == "" {
		return fmt.Errorf("--join-token-file %s is empty", p.TokenFile)
	}
	return nil
}

// readKeyring returns the keys that are currently in GossipKeyFile.
func (p *PeersConfig) readKeyring() (keys [][]byte, err error) {
	if p.GossipKeyFile == "" {
		return nil, nil
	}
	content, err := readSecretFile("--gossip-key-file", p.GossipKeyFile)
	if err != nil {
		return nil, err
	}

	for n, line := range strings.Split(string(content), "\n") {
		line = strings.TrimSpace(line)
		if line == "" {
			continue
		}
		key, err := base64.StdEncoding.DecodeString(line)
		hasAESLength := len(key) == 16 || len(key) == 24 || len(key) == 32
		if err != nil || !hasAESLength {
			return nil, fmt.Errorf("--gossip-key-file %s: line %d is not 16, 24 or 32 bytes in base64; "+
				"generate a key with 'openssl rand -base64 32'", p.GossipKeyFile, n+1)
		}
		keys = append(keys, key)
	}

	if len(keys) == 0 {
		return nil, fmt.Errorf("--gossip-key-file %s has no key; generate one with 'openssl rand -base64 32'",
			p.GossipKeyFile)
	}
	return keys, nil
}

// validatePeers checks constraints between the clustering settings.
func (c *Config) validatePeers() error {
	p := &c.Peers
	if p.Gossip == "" { // dev has no peers
		return nil
	}
	switch {
	case len(p.Join) > 0 && !c.IsSet("cluster"):
		return fmt.Errorf("--join needs --cluster NAME: choose a name that only this application's sidecars use; " +
			"the default, \"default\", is not used, so that two applications cannot merge by accident")
	case p.BootstrapExpect > 0 && p.Arbiter:
		return fmt.Errorf("--bootstrap-expect and --bootstrap-arbiter are mutually exclusive")
	case p.BootstrapExpect > 1 && len(p.Join) == 0:
		return fmt.Errorf("--bootstrap-expect %d needs --join with the gossip addresses of the other sidecars "+
			"(the list may include this one)", p.BootstrapExpect)
	case p.AutoRecover && len(p.Join) == 0:
		return fmt.Errorf("--auto-recover needs --join with the gossip addresses of the other sidecars: " +
			"a single sidecar cannot lose its quorum")
	case p.AutoRecover && !c.Mirror.Modes.Any():
		return fmt.Errorf("--auto-recover needs --upstream-offsets mirror or import for at least some groups: " +
			"otherwise the upstream cluster has no record of whether another sidecar is active")
	case p.Arbiter && len(p.Join) == 0:
		return fmt.Errorf("--bootstrap-arbiter needs --join with the gossip addresses of the other sidecars: " +
			"a single sidecar needs no arbiter")
	}
	if p.Role == replicate.RoleClient {
		if err := c.validateClient(); err != nil {
			return err
		}
	}
	if err := c.validateReachable(); err != nil {
		return err
	}
	return p.validateSecurity()
}

// validateClient rejects settings that conflict with --role client.
func (c *Config) validateClient() error {
	p := &c.Peers
	switch {
	case len(p.Join) == 0:
		return fmt.Errorf("--role client needs --join with the gossip addresses of other sidecars: " +
			"a client stores no offsets; to run a single sidecar, remove --role")
	case c.IsSet("data-dir"):
		return fmt.Errorf("--role client and --data-dir %s are mutually exclusive: a client stores nothing on disk",
			c.DataDir)
	case p.BootstrapExpect > 0 || p.Arbiter:
		return fmt.Errorf("--role client cannot bootstrap a cluster: " +
			"set --bootstrap-expect or --bootstrap-arbiter only on the sidecars that store offsets")
	}
	return nil
}

// FallBackToClientRole switches to --role client if the default data directory is not writable, the sidecar joins
// others, and neither --data-dir nor --role is set. It leaves alone a sidecar that may have to bootstrap the cluster,
// because a cluster of only clients could never start.
func (c *Config) FallBackToClientRole(logger *slog.Logger) {
	p := &c.Peers
	mayBootstrap := len(p.Join) == 0 || p.BootstrapExpect > 0 || p.Arbiter
	if mayBootstrap || c.IsSet("data-dir") || c.IsSet("role") {
		return
	}

	if err := CheckWritable(c.DataDir); err != nil {
		logger.Warn("data directory is not writable, falling back to --role client", "err", err,
			"hint", "a client cannot replace a lost voter; set --data-dir to a writable directory")
		c.DataDir, p.Role = "", replicate.RoleClient
		c.Origins["role"] = origin{Value: replicate.RoleClient, From: "no data directory", isSet: true}
	}
}

// CheckWritable creates dir and returns an error if it is not writable. It ignores a full disk, which may be temporary.
func CheckWritable(dir string) error {
	err := os.MkdirAll(dir, 0o700)
	if err == nil {
		var f *os.File
		if f, err = os.CreateTemp(dir, "writable-"); err == nil {
			return errors.Join(f.Close(), os.Remove(f.Name()))
		}
	}
	if errors.Is(err, syscall.ENOSPC) {
		return nil
	}
	return err
}

// validateReachable rejects a sidecar that joins remote peers but listens or advertises only on loopback.
func (c *Config) validateReachable() error {
	p := &c.Peers
	bound := []struct{ flag, addr string }{{"--gossip", p.Gossip}, {"--peer", p.Peer}}
	if p.Advertise != "" {
		bound = append(bound, struct{ flag, addr string }{"--advertise", net.JoinHostPort(p.Advertise, "0")})
	}
	for _, b := range bound {
		host, _, _ := net.SplitHostPort(b.addr)
		if !IsLoopback(host) {
			continue
		}
		i := slices.IndexFunc(p.Join, c.mayBeRemote)
		if i < 0 {
			return nil
		}
		return fmt.Errorf("--join %s is not on this machine, but %s %s is on loopback, so peers cannot reach this "+
			"sidecar: set --gossip and --peer to an address of this machine, as in --gossip 10.0.0.5:%s "+
			"--peer 10.0.0.5:%s (or to 0.0.0.0, with --advertise if the machine has several addresses); "+
			"in Kubernetes, just set the POD_IP variable from status.podIP",
			p.Join[i], b.flag, strings.TrimSuffix(b.addr, ":0"), PortOf(defaultGossip), PortOf(defaultPeer))
	}
	return nil
}

func (p *PeersConfig) validateSecurity() error {
	if files := p.CertFile + p.KeyFile + p.CAFile; files != "" && !p.mutualTLS() {
		for _, f := range []struct{ flag, path string }{
			{"--peer-cert", p.CertFile}, {"--peer-key", p.KeyFile}, {"--peer-ca", p.CAFile},
		} {
			if f.path == "" {
				return fmt.Errorf("%s is missing: --peer-cert, --peer-key and --peer-ca must be set together", f.flag)
			}
		}
	}
	if p.Token != "" || p.Insecure {
		return nil
	}
	if p.mutualTLS() {
		if host, _, _ := net.SplitHostPort(p.Gossip); !IsLoopback(host) && p.GossipKeyFile == "" {
			return fmt.Errorf("--gossip %s is not on loopback, and certificates protect only --peer: "+
				"set --gossip-key-file to a key shared by all sidecars (generate one with 'openssl rand -base64 32'), "+
				"or, on a trusted network, set --insecure-peers", p.Gossip)
		}
		return nil
	}
	for _, b := range []struct{ flag, addr string }{{"--gossip", p.Gossip}, {"--peer", p.Peer}} {
		if host, _, _ := net.SplitHostPort(b.addr); !IsLoopback(host) {
			return fmt.Errorf("%s %s is not on loopback and peers are not authenticated: "+
				"set a secret shared by all sidecars (--join-token-file), "+
				"or certificates (--peer-cert, --peer-key and --peer-ca, plus --gossip-key-file), "+
				"or, on a trusted network, --insecure-peers", b.flag, b.addr)
		}
	}
	return nil
}

// mayBeRemote reports whether addr is on another machine or does not resolve yet.
func (c *Config) mayBeRemote(addr string) bool {
	host, _, _ := net.SplitHostPort(addr)
	if IsLoopback(host) || net.ParseIP(host) != nil {
		return !IsLoopback(host)
	}
	ctx, cancel := context.WithTimeout(context.Background(), loopbackLookupTimeout)
	defer cancel()
	found, err := c.Net.LookupHost(ctx, host)
	return err != nil || slices.ContainsFunc(found, func(ip string) bool { return !IsLoopback(ip) })
}

// advertiseAddr returns the IP address to advertise to peers: --advertise if set, and for a wildcard --gossip either
// $POD_IP or the machine's only address. It returns "" if the bound address should be used.
func (p *PeersConfig) advertiseAddr(local hostnet.Host) (string, error) {
	if host, _, _ := net.SplitHostPort(p.Gossip); p.Advertise == "" && !isWildcard(host) {
		return "", nil
	}
	if p.Advertise == "" && p.podIP != "" {
		return p.podIP, nil
	}
	if p.Advertise == "" {
		return soleInterfaceAddr(p.Gossip, local.InterfaceAddrs)
	}
	if net.ParseIP(p.Advertise) != nil {
		return p.Advertise, nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), dns.LookupTimeout)
	defer cancel()
	found, err := local.LookupHost(ctx, p.Advertise)
	if err != nil {
		return "", fmt.Errorf("--advertise %s: %w", p.Advertise, err)
	}
	// Prefer IPv4: the other addresses may not be bound.
	if i := slices.IndexFunc(found, func(ip string) bool { return net.ParseIP(ip).To4() != nil }); i > 0 {
		return found[i], nil
	}
	return found[0], nil
}

// soleInterfaceAddr returns the machine's only routable address, preferring IPv4. If there are several, the user must
// choose.
func soleInterfaceAddr(bound string, interfaces func() ([]net.Addr, error)) (string, error) {
	addrs, err := interfaces()
	if err != nil {
		return "", fmt.Errorf("--gossip %s: cannot list this machine's addresses: %w", bound, err)
	}
	var ipv4, ipv6 []string
	for _, a := range addrs {
		n, ok := a.(*net.IPNet)
		switch {
		case !ok || !n.IP.IsGlobalUnicast():
		case n.IP.To4() != nil:
			ipv4 = append(ipv4, n.IP.String())
		default:
			ipv6 = append(ipv6, n.IP.String())
		}
	}
	all := append(ipv4, ipv6...)
	switch {
	case len(all) == 0:
		return "127.0.0.1", nil
	case len(ipv4) == 1 || len(all) == 1:
		return all[0], nil
	}
	return "", fmt.Errorf("--gossip %s is a wildcard address and this machine has several addresses (%s): "+
		"set --advertise to the one that peers can reach",
		bound, strings.Join(all, ", "))
}

// ClusterConfig returns the peer configuration for replicate, or nil if there can be no peers.
func (c *Config) ClusterConfig() (*replicate.ClusterConfig, error) {
	p := &c.Peers
	if p.Gossip == "" {
		return nil, nil
	}
	advertise, err := p.advertiseAddr(c.Net)
	if err != nil {
		return nil, err
	}
	security := replicate.Security{
		Keyring:  p.Keyring,
		CertFile: p.CertFile,
		KeyFile:  p.KeyFile,
		CAFile:   p.CAFile,
		Token:    p.Token,
		Insecure: p.Insecure,
	}
	if p.GossipKeyFile != "" {
		security.ReadKeyring = p.readKeyring
	}
	return &replicate.ClusterConfig{
		Name:            c.Cluster,
		Gossip:          p.Gossip,
		Peer:            p.Peer,
		Advertise:       advertise,
		Join:            p.Join,
		BootstrapExpect: p.BootstrapExpect,
		MaxVoters:       p.MaxVoters,
		RequestedRole:   p.Role,
		Zone:            p.Zone,
		Machine:         p.Machine,
		Revision:        p.Revision,
		Spot:            p.Spot,
		Pod:             p.Pod,
		UpstreamSeeds:   c.Upstream.Seeds,
		Version:         c.Version,
		ClientACLs:      c.Proxy.CheckACLs,
		Security:        security,
		Net:             c.Net,
	}, nil
}
