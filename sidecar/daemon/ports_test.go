package daemon

import (
	"errors"
	"log/slog"
	"net"
	"syscall"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
)

func TestFreePortsReplaceOnlyDefaults(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	taken, kafka := l.Addr().String(), cmdtest.Kafka(t, "", devkafka.DataLimit)
	for _, explicit := range []map[string]string{nil, {"listen": taken}, {"admin": taken}} {
		config, err := settings.Load("dev", []settings.Source{settings.MapSource(explicit)})
		if err != nil {
			t.Fatal(err)
		}
		config.Proxy.Listen, config.Admin.HTTP, config.Admin.Admin = taken, taken, taken
		config.FreePorts, config.Upstream.Seeds = true, kafka.Addrs()
		s, err := Open(config, slog.New(slog.DiscardHandler))
		if err == nil {
			cmdtest.Produce(t, s.Addr(), "t", 0, 1)
			_ = s.Close()
		}
		if explicit == nil && err != nil || explicit != nil && !errors.Is(err, syscall.EADDRINUSE) {
			t.Errorf("with %v: got %v", explicit, err)
		}
	}
}
