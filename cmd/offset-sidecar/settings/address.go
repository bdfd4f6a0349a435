package settings

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"strings"
	"syscall"
)

// BootstrapNames are variables that programs commonly read their bootstrap.servers from: many examples, Quarkus and
// Micronaut; kafkajs's users; Spring Boot.
var BootstrapNames = []string{"KAFKA_BOOTSTRAP_SERVERS", "KAFKA_BROKERS", "SPRING_KAFKA_BOOTSTRAP_SERVERS"}

// Near is an address as a program on this machine reaches it.
func Near(addr string) string {
	host, port, _ := net.SplitHostPort(addr)
	if wildcard(host) {
		host = "127.0.0.1"
	}
	return net.JoinHostPort(host, port)
}

// BindError names the flag of an address that could not be bound, and the way out.
func BindError(flag, addr string, err error) error {
	_, port, _ := net.SplitHostPort(addr)
	op := (*net.OpError)(nil)
	if !errors.As(err, &op) {
		return err // not about binding
	}
	err = op // the room's own words would say the same again
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return fmt.Errorf("%s %s: the port is in use by another process (perhaps another sidecar); stop that one ('ss -tanp sport = :%s' shows it), or choose another port with %s (0 takes any free one) (%w)",
			flag, addr, port, flag, err)
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return fmt.Errorf("%s %s: this machine does not have that address; 127.0.0.1 is always there (%w)", flag, addr, err)
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("%s %s: ports below 1024 need a right this user does not have; choose a higher one (%w)", flag, addr, err)
	}
	return fmt.Errorf("%s %s: %w", flag, addr, err)
}

// SameListener says whether two addresses cannot both be bound, or the one reaches the other, on this machine.
func SameListener(a, b string) bool {
	hostA, portA, _ := net.SplitHostPort(a)
	hostB, portB, _ := net.SplitHostPort(b)
	return portA == portB && portA != "0" && (plain(hostA) == plain(hostB) || wildcard(hostA) || wildcard(hostB))
}

// plain gives one name to the loopback addresses that --listen binds together.
func plain(host string) string {
	if strings.EqualFold(host, "localhost") || host == "::1" {
		return "127.0.0.1"
	}
	return host
}

// wildcard says whether a host is every address of a machine.
func wildcard(host string) bool {
	ip := net.ParseIP(host)
	return host == "" || ip != nil && ip.IsUnspecified()
}

// Loopback says whether a host is the machine itself.
func Loopback(host string) bool {
	ip := net.ParseIP(host)
	return strings.EqualFold(host, "localhost") || ip != nil && ip.IsLoopback()
}

// ExposedLoginHint is the fix for a configuration for which [Config.ExposesLogin] is true.
const ExposedLoginHint = "listen on 127.0.0.1, or restrict access to the client ports with a firewall or NetworkPolicy"

// ExposesLogin reports whether clients on other hosts can use the sidecar's upstream credentials.
func (c *Config) ExposesLogin() bool {
	host, _, _ := net.SplitHostPort(c.Proxy.Listen)
	return host != "" && !Loopback(host) && c.Upstream.Security.HasCredentials() // --listen :PORT binds loopback
}

// PortOf gives the port of an address, "" if it has none.
func PortOf(addr string) string {
	_, port, _ := net.SplitHostPort(addr)
	return port
}
