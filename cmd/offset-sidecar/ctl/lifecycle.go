package ctl

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/verb"
	"github.com/offset-sidecar/offset-sidecar/phrase"
	"github.com/urfave/cli/v2"
)

const (
	askEvery   = 50 * time.Millisecond // whether the sidecar is ready
	askTimeout = 2 * time.Second       // for one answer
)

// Wait is 'wait'.
func Wait(p *verb.Program) *cli.Command {
	timeout := []cli.Flag{&cli.DurationFlag{Name: "timeout", Value: 30 * time.Second, Usage: "exit with 1 if the sidecar is not ready within `TIME`; 0s checks once"}}
	return p.Verb("wait", "wait until the local sidecar is ready; use it before starting an application or as a health check",
		wait, verb.Flags("run", "http"), timeout)
}

// Shutdown is 'shutdown'.
func Shutdown(p *verb.Program) *cli.Command {
	return p.Verb("shutdown", "stop the local sidecar gracefully, like SIGTERM, and wait for it to exit", shutdown, verb.Flags("run", "admin"))
}

// Handover is 'handover', for a sidecar or for groups.
func Handover(p *verb.Program) *cli.Command {
	c := p.Verb("handover [GROUP…]", "transfer the local sidecar's role to its peers; with GROUP, migrate groups to the upstream cluster",
		handover, verb.Flags("run", "admin"), ExecuteFlag, BootstrapFlag)
	c.Description = "Without GROUP, the local sidecar gives up its leadership and its vote until it restarts, but keeps serving\n" +
		"its clients. Use this in a preStop hook.\n\n" +
		"With GROUP, it reverses 'adopt': the upstream cluster owns the groups again, and their consumers keep running.\n" +
		"Groups are migrated only with --execute."
	return c
}

// wait is the verb: it returns when /readyz says yes.
func wait(c *verb.Line) error {
	ask, err := readiness(c)
	if err != nil {
		return err
	}
	ctx, stop := c.Interruptible()
	defer stop()
	timeout := c.Duration("timeout")
	deadline := time.Now().Add(timeout)
	for {
		err := ask(ctx)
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
		case <-time.After(min(askEvery, time.Until(deadline))):
		}
	}
}

// readiness gives the question whether the sidecar is ready: the one at --http or, unless that is given, in this container.
func readiness(c *verb.Line) (func(context.Context) error, error) {
	addr, unknown := healthAddr(c)
	atHTTP := func(ctx context.Context) error {
		if unknown != nil {
			return unknown
		}
		if err := askReady(ctx, admin.Direct, addr); err != nil {
			if what := misplaced("--http", addr, err); what != nil {
				return what
			}
			return fmt.Errorf("the sidecar at --http %s is not ready: %w", addr, err)
		}
		return nil
	}
	socket := settings.OwnSocket(c.Lookup)
	if socket == "" || c.IsSet("http") {
		return atHTTP, unknown
	}
	return func(ctx context.Context) error {
		err := askReady(ctx, wayTo(socket), "container")
		if unreached := (*net.OpError)(nil); errors.As(err, &unreached) && unreached.Op == "dial" {
			return atHTTP(ctx) // this container has none, and waits for that of another in the same network
		}
		if err != nil {
			err = fmt.Errorf("the sidecar in this container is not ready: %w", err)
		}
		return err
	}, nil
}

// healthAddr is where the running sidecar has its health, by the settings that are known here.
func healthAddr(c *verb.Line) (string, error) {
	config, err := c.Values("run")
	if err != nil {
		return "", err
	}
	if _, port, _ := net.SplitHostPort(config.Admin.HTTP); config.Admin.HTTP == "" || port == "0" {
		return "", exit.Misuse(errors.New("--http must be the address of the sidecar's health pages; its log line \"ready\" names it"))
	}
	return settings.Near(config.Admin.HTTP), nil
}

func askReady(ctx context.Context, way *http.Transport, addr string) error {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+"/readyz", nil)
	if err != nil {
		return err
	}
	resp, err := way.RoundTrip(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("/readyz says %w", &admin.StatusError{Code: resp.StatusCode})
	}
	return nil
}

// shutdown is the verb: the answer comes when the sidecar has stopped.
func shutdown(c *verb.Line) error { return act(c, "/shutdown") }

// handover is the verb, or rather two.
func handover(c *verb.Line) error {
	switch {
	case len(c.Args) > 0 && c.IsSet("admin"):
		return exit.Misuse(errors.New("--admin is for a handover without a GROUP; with a GROUP use --bootstrap, with the --listen of any sidecar of the cluster"))
	case len(c.Args) > 0:
		return move("upstream")(c)
	case c.Bool("execute") || c.IsSet("bootstrap"):
		return exit.Misuse(fmt.Errorf("name a GROUP to give back to your Kafka, or leave out --execute and --bootstrap to hand over this sidecar's tasks (see '%s --help')", c.CommandPath()))
	}
	return act(c, "/handover")
}

// act has the running sidecar do something and prints what it says when that is done.
func act(c *verb.Line, page string) error {
	addr, err := adminAddr(c)
	if err != nil {
		return err
	}
	ctx, stop := c.Interruptible()
	defer stop()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+addr+page, nil)
	if err != nil {
		return err
	}
	req.Header.Set(admin.AskedHeader, c.Command.Name)
	req.Header.Set("User-Agent", c.CommandPath())
	resp, err := admin.Direct.RoundTrip(req)
	switch {
	case ctx.Err() != nil:
		return errors.New("interrupted; the sidecar goes on with it")
	case err != nil:
		return unanswered(addr, err)
	}
	body, err := admin.ReadAnswer(resp)
	if err != nil {
		return unanswered(addr, err)
	}
	phrase.Fprintf(c.Stdout, "%s\n", strings.TrimSpace(string(body)))
	return nil
}

// wayTo is the way to a socket, whatever address is asked.
func wayTo(socket string) *http.Transport {
	return &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}}
}
