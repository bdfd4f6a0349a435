package main

import (
	"fmt"
	"log/slog"
	"os"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/demo"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/daemon"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/urfave/cli/v2"
)

var demoFlag = []cli.Flag{&cli.BoolFlag{
	Name:  "demo",
	Usage: "also run a small shop with a healthy, a stuck and a slow consumer group, and print commands to try",
}}

// checkDemo returns a usage error if --demo is combined with something that its shop cannot work with.
func checkDemo(c *subcommand.Invocation, child *daemon.Command, config *settings.Config) error {
	switch {
	case !c.Bool("demo"):
		return nil
	case child != nil:
		return c.UsageError("--demo takes no command; start your application in another terminal")
	case config.DataDir != "":
		return c.UsageError("--demo needs an empty broker; remove --data-dir")
	case config.Proxy.CertFile != "":
		return c.UsageError("the clients of --demo do not use TLS; remove --listen-cert and --listen-key")
	}
	return nil
}

// serveDemo runs a sidecar with the demo's shop until it stops.
func (l *launcher) serveDemo(c *subcommand.Invocation, config *settings.Config, logger *slog.Logger) error {
	executable, err := os.Executable()
	if err != nil {
		return fmt.Errorf("finding this program for the commands of --demo: %w", err)
	}

	var shop *demo.Shop
	closeShop := func() { shop.Close() }
	defer closeShop()

	withShop := *l
	withShop.process.OnDrain = closeShop
	return withShop.serve(c, nil, config, logger, func(s *daemon.Sidecar) error {
		tour := demo.Tour{Executable: executable, Bootstrap: settings.DialAddr(s.Addr()), Admin: s.Status().Admin}
		tour.Flags = addressFlags(tour.Bootstrap, tour.Admin)

		shop, err = demo.Open(tour.Bootstrap, logger)
		if err != nil {
			return fmt.Errorf("cannot start the demo's shop: %w", err)
		}
		fmt.Fprint(c.Stdout, tour)
		return nil
	})
}

// addressFlags returns the flags with which a 'groups' command finds a sidecar, or "" if it does so by default.
func addressFlags(bootstrap, admin string) string {
	switch {
	case bootstrap == settings.DefaultOf("listen") && admin == settings.DefaultOf("admin"):
		return ""
	case admin == "off":
		return "--bootstrap " + phrase.ShellQuote(bootstrap)
	}
	return "--admin " + phrase.ShellQuote(admin)
}
