package main

import (
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/sidecar/daemon"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/urfave/cli/v2"
)

var mappedFlags = []cli.Flag{
	&cli.StringFlag{
		Name: "listen-mapped",
		Usage: "also serve clients on one port, `ADDR:PORT`, that they reach at another address, as with 'docker run -p'; " +
			"an empty ADDR means all addresses",
	},
	&cli.StringFlag{
		Name:        "advertise-mapped",
		Usage:       "the `HOST:PORT` at which clients reach --listen-mapped",
		DefaultText: "that of the first request for http://HOST:PORT/advertise",
	},
}

// dev implements 'dev': a sidecar in front of an embedded broker.
func (l *launcher) dev(c *subcommand.Invocation) error {
	c.CaptureSignals()
	config, err := c.Config("dev")
	if err != nil {
		return err
	}
	child, err := childCommand(c)
	if err != nil {
		return err
	}
	config.Proxy.Mapped, err = settings.ParseMappedPort(c.String("listen-mapped"), c.String("advertise-mapped"))
	if err != nil {
		return exit.UsageError(err)
	}
	if err := config.Validate(false); err != nil {
		return exit.UsageError(err)
	}
	if err := checkDemo(c, child, config); err != nil {
		return err
	}
	if c.Bool("demo") && config.Log.Format == "auto" { // a person reads it, even without a terminal
		config.Log.Format = "text"
	}
	if child != nil && !config.IsSet("log-level") { // the log shares the child's stderr
		config.Log.Level = "warn"
	}
	logger, kafkaDir := newLogger(c.Stderr, config), ""
	if config.DataDir != "" { // the broker and the sidecar each get a subdirectory
		kafkaDir = filepath.Join(config.DataDir, "kafka")
		config.DataDir = filepath.Join(config.DataDir, "offsets")
	}
	kafka, err := devkafka.Start(c.Net, "127.0.0.1:0", kafkaDir, devkafka.DataLimit, logger)
	if err != nil {
		return err
	}
	defer kafka.Close()
	// The topic stays empty. The mirror checks for it to learn whether upstream groups can exist.
	err = kafka.Cluster.CreateTopic("__consumer_offsets", 1, map[string]string{"kfake.is_internal": "true"})
	if err != nil && !errors.Is(err, kerr.TopicAlreadyExists) {
		return fmt.Errorf("starting the embedded Kafka: %w", err)
	}
	config.FreePorts = child != nil // it finds the addresses in its environment
	config.Upstream.Seeds = kafka.Addrs()
	config.Mirror.EmbeddedBroker = true
	config.Mirror.Every = time.Second
	if c.Bool("demo") {
		return l.serveDemo(c, config, logger)
	}
	return l.serve(c, child, config, logger, func(s *daemon.Sidecar) error {
		if child == nil { // do not mix the banner into the child's output
			fmt.Fprintf(c.Stdout, devBanner, s.Addr(), storageNote(kafkaDir), dashboardNote(s.Status().Admin),
				mappedNote(config.Proxy.Mapped))
		}
		return nil
	})
}

func storageNote(kafkaDir string) string {
	if kafkaDir == "" {
		return "Press Ctrl-C to stop. All data is in memory and is lost on exit; use --data-dir DIR to keep it."
	}
	return "Topics and offsets are stored in " + filepath.Dir(kafkaDir) + "."
}

func dashboardNote(admin string) string {
	if admin == "off" {
		return ""
	}
	return "Dashboard: http://" + admin + "\n"
}

func mappedNote(mapped settings.MappedPort) string {
	switch {
	case mapped.Listen == "":
		return ""
	case mapped.Address != nil:
		return fmt.Sprintf("Clients of the mapped port use %s instead.\n\n", mapped.Address)
	}
	return "Clients of the mapped port use its HOST:PORT instead, after 'curl http://HOST:PORT/advertise'.\n\n"
}

// devBanner is what dev prints at startup: its address and examples for common clients.
const devBanner = `
Development broker and sidecar are ready:

    bootstrap.servers = %[1]s

%[4]sTopics are created on first use. Produce a few records and consume them in a group.
A restarted consumer resumes where it stopped.

  kcat
    seq 1 5 | kcat -b %[1]s -P -t hello
    kcat -b %[1]s -G my-group -X auto.offset.reset=earliest hello

  Kafka command-line tools
    seq 1 5 | kafka-console-producer.sh --bootstrap-server %[1]s --topic hello
    kafka-console-consumer.sh --bootstrap-server %[1]s --topic hello --group my-group --from-beginning
    kafka-consumer-groups.sh --bootstrap-server %[1]s --describe --group my-group

  Go (github.com/twmb/franz-go/pkg/kgo)
    client, err := kgo.NewClient(kgo.SeedBrokers("%[1]s"), kgo.ConsumerGroup("my-group"), kgo.ConsumeTopics("hello"))

%[3]s%[2]s
`
