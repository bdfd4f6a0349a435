package daemon

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
)

// In the container image, the sidecar also serves its health checks on an abstract Unix socket. The image's health
// check uses that socket because it cannot know the container's arguments or a dynamic port, and --http may be off. An
// abstract socket needs no writable directory, and any user can connect to it.

// bindContainerSocket binds the socket before any slow startup step. A health check then waits for this sidecar instead
// of falling back to another one in the same network namespace.
func (s *Sidecar) bindContainerSocket() error {
	name := s.config.Admin.ContainerSocket
	if name == "" {
		return nil
	}
	l, err := net.Listen("unix", name)
	if err != nil { // another sidecar in this container may hold it
		s.logger.Warn("cannot bind the container health check socket", "err", err,
			"hint", "the image's health check will not query this sidecar")
		return nil
	}
	s.containerListener = l
	s.onClose(func() { _ = l.Close() }) // needed if Open fails before it is served
	return nil
}

// serveContainerSocket serves health checks on the socket, and tells commands in the container where the login is. It
// omits metrics, because --http may be off on purpose.
func (s *Sidecar) serveContainerSocket() error {
	if s.containerListener != nil {
		probe := s.probe()
		probe.Metrics = http.NotFoundHandler()
		probe.Login = &admin.UpstreamLogin{Seeds: s.config.Upstream.Seeds, File: s.config.Origins["upstream-config"].Value}
		s.onClose(admin.Serve(s.containerListener, nil, probe, s.logger).Close)
	}
	return nil
}

// ownershipHint returns the fix for a data directory that belongs to another user, as container volumes often do. It
// returns "" for other errors.
func ownershipHint(c *settings.Config, err error) string {
	if c.Admin.ContainerSocket == "" || !errors.Is(err, fs.ErrPermission) {
		return ""
	}
	dir := c.DataDir
	info, statErr := os.Stat(dir)
	for statErr != nil && dir != filepath.Dir(dir) { // find the existing ancestor in which mkdir failed
		dir = filepath.Dir(dir)
		info, statErr = os.Stat(dir)
	}
	if statErr != nil {
		return ""
	}
	owner, ok := info.Sys().(*syscall.Stat_t)
	if !ok || int(owner.Uid) == os.Geteuid() {
		return ""
	}
	return fmt.Sprintf("; %s belongs to user %d: run the container as that user (docker run --user %d:%d), "+
		"or chown the directory to user %d",
		dir, owner.Uid, owner.Uid, owner.Gid, os.Geteuid())
}

// dialer returns the function that dials upstream brokers. It warns once about a common mistake: --upstream on
// localhost inside a container.
func (s *Sidecar) dialer() func(ctx context.Context, network, addr string) (net.Conn, error) {
	var connected atomic.Bool // a successful dial shows that the address is right
	warnOnce := sync.OnceFunc(func() {
		s.logger.Warn("--upstream is on localhost, which inside a container is the container itself",
			"hint", "use the name of the Kafka container or service (kafka:9092), or host.docker.internal "+
				"for a broker on the host; its advertised.listeners must also be reachable from this container")
	})
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := s.config.Net.Dial(ctx, network, addr)
		host, _, _ := net.SplitHostPort(addr)
		if err == nil {
			connected.Store(true)
		}
		if errors.Is(err, syscall.ECONNREFUSED) && !connected.Load() && settings.IsLoopback(host) && inContainer() {
			warnOnce()
		}
		return conn, err
	}
}

// inContainer reports whether the file system shows signs of Docker, Podman or Kubernetes.
var inContainer = sync.OnceValue(func() bool {
	for _, path := range []string{"/.dockerenv", "/run/.containerenv", "/var/run/secrets/kubernetes.io"} {
		if _, err := os.Stat(path); err == nil {
			return true
		}
	}
	groups, err := os.ReadFile("/proc/1/cgroup")
	text := string(groups)
	return err == nil &&
		(strings.Contains(text, "docker") || strings.Contains(text, "kubepods") || strings.Contains(text, "containerd"))
})
