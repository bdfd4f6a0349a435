package main

import (
	"context"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The two ends of a port mapping. They are used only on the fake network.
const (
	containerPort = "127.0.0.1:9092"
	hostPort      = "localhost:32768"
)

// mapPort forwards the connections to hostPort to containerPort until the test ends.
func mapPort(t *testing.T) {
	t.Helper()
	network := memnet.Net(t)
	listener, err := network.Listen("tcp", "127.0.0.1:32768")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })

	relay := func(to, from net.Conn) {
		_, _ = io.Copy(to, from)
		_ = to.Close()
	}
	go func() {
		for {
			outside, err := listener.Accept()
			if err != nil {
				return
			}
			inside, err := network.Connect(t.Context(), "tcp", containerPort)
			if err != nil {
				_ = outside.Close()
				continue
			}
			go relay(inside, outside)
			go relay(outside, inside)
		}
	}()
}

// expectResponse requests a path from hostPort, in the name of host.
func expectResponse(t *testing.T, host, path string, wantStatus int, want string) {
	t.Helper()
	req, _ := http.NewRequest(http.MethodGet, "http://"+hostPort+path, nil)
	req.Host = host
	resp, err := cmdtest.HTTP(t).Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()

	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != wantStatus || !strings.Contains(string(body), want) {
		t.Errorf("GET %s%s: got %d %q (%v), want %d and %q", host, path, resp.StatusCode, body, err, wantStatus, want)
	}
}

// advertisedAt returns the broker's address in each kind of response that has it.
func advertisedAt(t *testing.T, addr string) map[string]string {
	t.Helper()
	client := cmdtest.Client(t, addr)
	defer client.Close()
	ask := func(req kmsg.Request) kmsg.Response {
		resp, err := client.SeedBrokers()[0].Request(t.Context(), req)
		if err != nil {
			t.Fatal(err)
		}
		return resp
	}
	join := func(host string, port int32) string { return net.JoinHostPort(host, strconv.Itoa(int(port))) }

	listed := ask(kmsg.NewPtrMetadataRequest()).(*kmsg.MetadataResponse).Brokers[0]
	described := ask(kmsg.NewPtrDescribeClusterRequest()).(*kmsg.DescribeClusterResponse).Brokers[0]
	all := map[string]string{
		"Metadata": join(listed.Host, listed.Port), "DescribeCluster": join(described.Host, described.Port),
	}
	for kind, name := range []string{"group coordinator", "transaction coordinator"} {
		req := &kmsg.FindCoordinatorRequest{CoordinatorType: int8(kind), CoordinatorKeys: []string{"g"}}
		found := ask(req).(*kmsg.FindCoordinatorResponse).Coordinators[0]
		all[name] = join(found.Host, found.Port)
	}
	return all
}

func TestDevServesGroupsBehindOneMappedPort(t *testing.T) {
	for name, flags := range map[string][]string{
		"address from a request": nil,
		"address from a flag":    {"--advertise-mapped", hostPort},
	} {
		memnet.Run(t, name, func(t *testing.T) {
			s := start(t, nil, append(ephemeral("dev", "--listen-mapped", ":9092"), flags...)...).Sidecar(t)
			mapPort(t)
			if flags == nil {
				expectResponse(t, hostPort, "/advertise", http.StatusOK, hostPort)
			}

			cmdtest.Produce(t, hostPort, "t", 0, 5)
			sameSet(t, cmdtest.Consume(t, hostPort, "t", "g", 5), 0, 5)
			cmdtest.Produce(t, hostPort, "t", 5, 5)
			sameSet(t, cmdtest.Consume(t, hostPort, "t", "g", 5), 5, 5)

			for response, addr := range advertisedAt(t, hostPort) {
				if addr != hostPort {
					t.Errorf("%s: got %s, want %s", response, addr, hostPort)
				}
			}

			// Commands and applications in the container cannot reach the host's port.
			for response, addr := range advertisedAt(t, s.Addr()) {
				if want := s.Status().Upstream.Listeners["0"]; addr != want {
					t.Errorf("%s at --listen: got %s, want %s", response, addr, want)
				}
			}
		})
	}
}

// A guess such as localhost:9092 could lead the client to another Kafka cluster.
func TestMappedPortRefusesClientsUntilItHasAnAddress(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		i := start(t, nil, ephemeral("dev", "--listen-mapped", ":9092")...)
		i.Sidecar(t)
		mapPort(t)

		client := cmdtest.Client(t, hostPort)
		defer client.Close()
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if err := client.Ping(ctx); err == nil {
			t.Error("a client was served before the address was known")
		}
		i.AwaitLog(t, "curl http://HOST:PORT/advertise")

		expectResponse(t, hostPort, "/advertise", http.StatusOK, hostPort)
		if err := client.Ping(t.Context()); err != nil {
			t.Errorf("after the address is known: %v", err)
		}
	})
}

func TestMappedPortKeepsItsFirstAddress(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		start(t, nil, ephemeral("dev", "--listen-mapped", ":9092")...).Sidecar(t)
		mapPort(t)
		const remote = "docker.example:32768"

		expectResponse(t, hostPort, "/readyz", http.StatusNotFound, "/advertise")
		expectResponse(t, "localhost", "/advertise", http.StatusBadRequest, "HOST:PORT")
		expectResponse(t, remote, "/advertise", http.StatusOK, remote)
		expectResponse(t, remote, "/advertise", http.StatusOK, remote)
		expectResponse(t, hostPort, "/advertise", http.StatusConflict, remote)

		if got := advertisedAt(t, hostPort)["Metadata"]; got != remote {
			t.Errorf("got %s, want %s", got, remote)
		}
	})
}

func TestMappedPortErrorsNameTheFix(t *testing.T) {
	for args, want := range map[string]string{
		"--advertise-mapped localhost:1":                       "--advertise-mapped needs --listen-mapped",
		"--listen-mapped 9092":                                 `--listen-mapped "9092": is not ADDR:PORT`,
		"--listen-mapped :9092 --advertise-mapped localhost":   `--advertise-mapped "localhost": must be HOST:PORT`,
		"--listen-mapped :9092 --advertise-mapped localhost:0": "must be HOST:PORT",
		"--listen-mapped :9092 --advertise-mapped :1":          "must be HOST:PORT",
		"--listen-mapped :19092":                               "use the same port",
		"--advertise-clients localhost:32768":                  "dev --listen-mapped",
	} {
		memnet.Run(t, args, func(t *testing.T) {
			expectError(t, nil, exit.Usage, want, strings.Fields("dev "+args)...)
		})
	}
}

func TestDevWithCommandLogsOnlyProblems(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		env, flags []string
		want       string
	}{
		"by default":         {},
		"with a problem":     {env: []string{"OFFSET_SIDECAR_WALLPAPER=x"}, want: "unknown environment variables"},
		"level in a flag":    {flags: []string{"--log-level", "info"}, want: `"msg":"ready"`},
		"level from outside": {env: []string{"OFFSET_SIDECAR_LOG_LEVEL=info"}, want: `"msg":"ready"`},
	} {
		t.Run(name, func(t *testing.T) {
			args := append(ephemeral("dev"), test.flags...)
			code, out, log := call(t, test.env, append(args, "--", "echo", "passed")...)
			if code != exit.OK || out != "passed\n" {
				t.Errorf("got exit code %d and %q, want only the command's output", code, out)
			}
			if !strings.Contains(log, test.want) || test.want == "" && log != "" {
				t.Errorf("got the log %q, want %q", log, test.want)
			}
		})
	}
}
