package settings

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"strings"
	"syscall"

	"github.com/offset-sidecar/offset-sidecar/internal/hostnet"
)

// BootstrapEnvVars are the variables from which applications commonly read bootstrap.servers: the first in Quarkus,
// Micronaut and many examples, the second with kafkajs, and the third in Spring Boot.
var BootstrapEnvVars = []string{"KAFKA_BOOTSTRAP_SERVERS", "KAFKA_BROKERS", "SPRING_KAFKA_BOOTSTRAP_SERVERS"}

// DialAddr returns the address at which a local client reaches the listener addr.
func DialAddr(addr string) string {
	host, port, _ := net.SplitHostPort(addr)
	if isWildcard(host) {
		host = "127.0.0.1"
	}
	return net.JoinHostPort(host, port)
}

// BindError adds the flag name and a suggested fix to an error from binding addr.
func BindError(flag, addr string, err error) error {
	_, port, _ := net.SplitHostPort(addr)
	op := (*net.OpError)(nil)
	if !errors.As(err, &op) {
		return err // not about binding
	}
	err = op // drop wrapping that would repeat the address
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		ssFlags := "-tanp"
		if op.Net == "udp" {
			ssFlags = "-uanp"
		}
		return fmt.Errorf("%s %s: the port is in use by another process, perhaps a sidecar; stop it "+
			"(find it with 'ss %s sport = :%s'), or choose another port with %s (0 picks a free one) (%w)",
			flag, addr, ssFlags, port, flag, err)
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return fmt.Errorf("%s %s: this machine does not have that address; use one of its own, such as 127.0.0.1 (%w)",
			flag, addr, err)
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("%s %s: this user may not bind ports below 1024; choose a higher port (%w)", flag, addr, err)
	}
	return fmt.Errorf("%s %s: %w", flag, addr, err)
}

// CheckBind binds addr and frees it again. network is "tcp" or "udp".
func CheckBind(host hostnet.Host, network, addr string) error {
	if network == "udp" {
		l, err := host.ListenPacket(network, addr)
		if err == nil {
			err = l.Close()
		}
		return err
	}
	l, err := host.Listen(network, addr)
	if err == nil {
		err = l.Close()
	}
	return err
}

// SameListener reports whether two local addresses overlap: they cannot both be bound, and dialing one reaches the
// other.
func SameListener(a, b string) bool {
	hostA, portA, _ := net.SplitHostPort(a)
	hostB, portB, _ := net.SplitHostPort(b)
	hostsOverlap := canonicalHost(hostA) == canonicalHost(hostB) || isWildcard(hostA) || isWildcard(hostB)
	return portA == portB && portA != "0" && hostsOverlap
}

// canonicalHost maps the loopback addresses that --listen binds together to 127.0.0.1.
func canonicalHost(host string) string {
	if strings.EqualFold(host, "localhost") || host == "::1" {
		return "127.0.0.1"
	}
	return host
}

// isWildcard reports whether host means all local addresses.
func isWildcard(host string) bool {
	return host == "" || net.ParseIP(host).IsUnspecified()
}

// IsLoopback reports whether host is localhost or a loopback address.
func IsLoopback(host string) bool {
	return strings.EqualFold(host, "localhost") || net.ParseIP(host).IsLoopback()
}

// ExposedLoginHint is the fix for a configuration for which [Config.ExposesLogin] is true.
const ExposedLoginHint = "listen on 127.0.0.1, set --client-acls upstream, " +
	"or restrict access to the client ports with a firewall or NetworkPolicy"

// ExposesLogin reports whether clients on other hosts can use the sidecar's upstream credentials. TLS on the
// listener does not prevent that, because it does not authenticate clients.
func (c *Config) ExposesLogin() bool {
	if c.Proxy.CheckACLs {
		return false
	}
	return c.ListensBeyondLoopback() && c.Upstream.Security.HasCredentials()
}

// ListensBeyondLoopback reports whether other hosts can reach --listen. Without a host, it binds loopback.
func (c *Config) ListensBeyondLoopback() bool {
	host, _, _ := net.SplitHostPort(c.Proxy.Listen)
	return host != "" && !IsLoopback(host)
}

// PortOf returns the port of addr, or "" if it has none.
func PortOf(addr string) string {
	_, port, _ := net.SplitHostPort(addr)
	return port
}

// AdvertisesLocalhost reports whether clients must use the name localhost instead of 127.0.0.1. On a host that has only
// IPv6 besides loopback, librdkafka cannot resolve an IPv4 address, because it asks getaddrinfo for AI_ADDRCONFIG.
func (c *Config) AdvertisesLocalhost() bool {
	addrs, _ := c.Net.InterfaceAddrs()
	return c.advertisesLocalhostOn(addrs)
}

func (c *Config) advertisesLocalhostOn(addrs []net.Addr) bool {
	host, _, _ := net.SplitHostPort(c.Proxy.Listen)
	bindsBothLoopbacks := host == "" || canonicalHost(host) == "127.0.0.1"
	if !bindsBothLoopbacks || !hasOnlyIPv6(addrs) {
		return false
	}
	if c.Proxy.AdvertiseHost != "" {
		return strings.EqualFold(c.Proxy.AdvertiseHost, "localhost")
	}

	// A certificate may name only 127.0.0.1.
	return c.Proxy.CertFile == ""
}

// hasOnlyIPv6 reports whether there are addresses besides loopback, and all of them are IPv6.
func hasOnlyIPv6(addrs []net.Addr) bool {
	hasIPv6 := false
	for _, addr := range addrs {
		network, ok := addr.(*net.IPNet)
		if !ok || network.IP.IsLoopback() {
			continue
		}
		if network.IP.To4() != nil {
			return false
		}
		hasIPv6 = true
	}
	return hasIPv6
}
