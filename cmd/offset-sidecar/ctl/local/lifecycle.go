package local

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/audit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/migrate"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/sidecar/status"
	"github.com/urfave/cli/v2"
)

const (
	readyPollInterval   = 50 * time.Millisecond
	readyRequestTimeout = 2 * time.Second
)

// Wait returns the 'wait' subcommand.
func Wait(p *subcommand.Program) *cli.Command {
	timeout := []cli.Flag{&cli.DurationFlag{
		Name: "timeout", Value: 30 * time.Second,
		Usage: "exit with 1 if the sidecar is not ready within `TIME`; 0s checks once",
	}}
	return p.NewCommand("wait",
		"wait until the local sidecar is ready; use it before starting an application or as a health check",
		wait, subcommand.Flags("run", "http", "admin"), timeout)
}

// Shutdown returns the 'shutdown' subcommand.
func Shutdown(p *subcommand.Program) *cli.Command {
	return p.NewCommand("shutdown",
		"stop the local sidecar gracefully, like SIGTERM, and wait for it to exit",
		shutdown, subcommand.Flags("run", "admin"), subcommand.OutputFlag)
}

// Handover returns the 'handover' subcommand.
func Handover(p *subcommand.Program) *cli.Command {
	c := p.NewCommand("handover [GROUP…]",
		"make the local sidecar step down; with GROUP, migrate groups to the upstream cluster",
		handover, subcommand.Flags("run", "admin"), audit.Flags(), remote.BootstrapFlag, subcommand.OutputFlag)
	c.Description = "Without GROUP, the local sidecar steps down: it gives up its leadership and its vote " +
		"until it restarts,\n" +
		"but keeps serving its clients. Use this in a preStop hook.\n\n" +
		"With GROUP, it reverses 'adopt': the upstream cluster owns the groups again, " +
		"and their consumers keep running.\n" +
		"They stay upstream until 'adopt'. Groups are migrated only with --execute."
	return c
}

// wait polls /readyz until it succeeds or --timeout expires.
func wait(c *subcommand.Invocation) error {
	probe, err := readinessCheck(c)
	if err != nil {
		return err
	}
	ctx, stop := c.Interruptible()
	defer stop()
	timeout := c.Duration("timeout")
	deadline := time.Now().Add(timeout)
	for {
		err := probe(ctx)
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil:
			return errors.New("interrupted")
		case !time.Now().Before(deadline):
			return err
		}
		select {
		case <-ctx.Done():
		case <-time.After(min(readyPollInterval, time.Until(deadline))):
		}
	}
}

// readinessCheck returns a function that checks whether the sidecar is ready. In the container image it uses the
// container's socket, unless --http or --admin is set.
func readinessCheck(c *subcommand.Invocation) (func(context.Context) error, error) {
	if c.IsSet("admin") {
		return adminReadinessCheck(c)
	}

	addr, addrErr := healthAddr(c)
	checkHTTP := func(ctx context.Context) error {
		if addrErr != nil {
			return addrErr
		}
		if err := checkReady(ctx, admin.DirectTransport(c.Net), addr); err != nil {
			if wrongPort := remote.WrongPortError(c.Net, "--http", addr, err); wrongPort != nil {
				return wrongPort
			}
			if remote.RefusedLocally(addr, err) && !c.IsSet("http") { // a pod's postStart hook sets it
				err = fmt.Errorf("%w%s", err, remote.ForwardHint("its health port", settings.PortOf(addr)))
			}
			return fmt.Errorf("the sidecar at --http %s is not ready: %w", addr, err)
		}
		return nil
	}
	socket := settings.ContainerSocket(c.Lookup)
	if socket == "" || c.IsSet("http") {
		return checkHTTP, addrErr
	}
	return func(ctx context.Context) error {
		err := checkReady(ctx, remote.UnixTransport(socket), "container")
		if opErr := (*net.OpError)(nil); errors.As(err, &opErr) && opErr.Op == "dial" {
			return checkHTTP(ctx) // no sidecar in this container; try one in the same network namespace
		}
		if err != nil {
			err = fmt.Errorf("the sidecar in this container is not ready: %w", err)
		}
		return err
	}, nil
}

// adminReadinessCheck is readinessCheck for --admin. That port has no /readyz, but its status shows the same.
func adminReadinessCheck(c *subcommand.Invocation) (func(context.Context) error, error) {
	if c.IsSet("http") {
		return nil, c.UsageError("--admin contradicts --http; remove one of them")
	}
	addr, err := remote.AdminAddr(c)

	return func(context.Context) error {
		var s status.Sidecar
		response, err := remote.GetAt(c.Net, addr, "/status")
		if err == nil {
			err = response.Decode(&s)
		}
		if err == nil && !s.IsReady(settings.IsTrue(s.Settings["strict-ready"])) {
			err = fmt.Errorf("the sidecar at --admin %s is not ready; see %s",
				addr, phrase.NewCommand("status", "--admin", addr).Inline())
		}
		return err
	}, err
}

// healthAddr returns the address to dial for the configured --http.
func healthAddr(c *subcommand.Invocation) (string, error) {
	config, err := c.LoadSettings("run")
	if err != nil {
		return "", err
	}
	if _, port, _ := net.SplitHostPort(config.Admin.HTTP); config.Admin.HTTP == "" || port == "0" {
		return "", exit.UsageError(errors.New(
			`--http must be the sidecar's HTTP address, which is in its "ready" log line`))
	}
	return settings.DialAddr(config.Admin.HTTP), nil
}

func checkReady(ctx context.Context, transport *http.Transport, addr string) error {
	ctx, cancel := context.WithTimeout(ctx, readyRequestTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+"/readyz", nil)
	if err != nil {
		return err
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("/readyz returned %w", &admin.StatusError{Code: resp.StatusCode})
	}
	return nil
}

// shutdown implements 'shutdown'. The sidecar responds once it has stopped.
func shutdown(c *subcommand.Invocation) error { return act(c, "/shutdown", nil) }

// handover migrates the named groups upstream. Without arguments, it makes the local sidecar step down.
func handover(c *subcommand.Invocation) error {
	if len(c.Args) > 0 {
		return migrate.To(c, sidecars.OwnerUpstream)
	}

	var usageErr error
	if c.Bool("execute") || c.IsSet("bootstrap") {
		usageErr = c.UsageError("--execute and --bootstrap require a GROUP to migrate to the upstream cluster; " +
			"omit them to make this sidecar step down")
	}
	return act(c, "/handover", usageErr)
}
