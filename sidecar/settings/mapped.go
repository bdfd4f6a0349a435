package settings

import (
	"errors"
	"fmt"

	"github.com/offset-sidecar/offset-sidecar/proxy"
)

// MappedPort is an extra port of dev, which clients reach at another address. The zero value means none.
type MappedPort struct {
	Listen  string
	Address *proxy.Address // nil if an HTTP request will set it
}

// ParseMappedPort parses --listen-mapped and --advertise-mapped, which may be empty.
func ParseMappedPort(listen, advertise string) (m MappedPort, err error) {
	if listen == "" && advertise != "" {
		return m, errors.New("--advertise-mapped needs --listen-mapped, as in --listen-mapped :9092")
	}
	if listen != "" {
		if err := parseListenAddr(&m.Listen, listen, false); err != nil {
			return m, fmt.Errorf("--listen-mapped %q: %w", listen, err)
		}
	}
	if advertise != "" {
		if m.Address, err = proxy.ParseAddress(advertise); err != nil {
			return m, fmt.Errorf("--advertise-mapped %q: %w", advertise, err)
		}
	}
	return m, nil
}

// parseAdvertiseClients parses --advertise-clients. Whoever gives it a port is probably behind a port mapping.
func parseAdvertiseClients(c *Config, v string) error {
	err := parseHost(&c.Proxy.AdvertiseHost, v)
	if err != nil && PortOf(v) != "" {
		return fmt.Errorf("%w; only 'dev --listen-mapped' works behind a port with another number", err)
	}
	return err
}
