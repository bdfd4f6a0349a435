package settings

import (
	"cmp"
	"net"
	"strings"
	"testing"
)

func TestLocalhostIsAdvertisedOnAHostWithOnlyIPv6(t *testing.T) {
	for name, c := range map[string]struct {
		ips, listen, advertise, cert string
		want                         bool
	}{
		"only IPv6":                {ips: "fd00::1 fe80::1", want: true},
		"listening on ::1":         {ips: "fd00::1", listen: "[::1]:19092", want: true},
		"asked for by name":        {ips: "fd00::1", advertise: "localhost", cert: "tls.crt", want: true},
		"only loopback":            {},
		"both families":            {ips: "fd00::1 10.0.0.1"},
		"another advertised host":  {ips: "fd00::1", advertise: "127.0.0.1"},
		"a certificate":            {ips: "fd00::1", cert: "tls.crt"},
		"another loopback address": {ips: "fd00::1", listen: "127.0.0.2:19092"},
	} {
		var addrs []net.Addr
		for ip := range strings.FieldsSeq("127.0.0.1 ::1 " + c.ips) {
			addrs = append(addrs, &net.IPNet{IP: net.ParseIP(ip)})
		}

		var config Config
		config.Proxy.Listen = cmp.Or(c.listen, DefaultOf("listen"))
		config.Proxy.AdvertiseHost = c.advertise
		config.Proxy.CertFile = c.cert
		if got := config.advertisesLocalhostOn(addrs); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
