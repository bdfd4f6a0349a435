package ctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/identify"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/verb"
	"github.com/offset-sidecar/offset-sidecar/phrase"
	"github.com/offset-sidecar/offset-sidecar/upstream"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
	"github.com/urfave/cli/v2"
)

const (
	connectTimeout = 5 * time.Second
	retryTimeout   = 15 * time.Second // of one question, while its broker or the coordinator is away
)

// BootstrapFlag is for verbs that speak Kafka's protocol.
var BootstrapFlag = []cli.Flag{&cli.StringFlag{Name: "bootstrap", Usage: "`HOST:PORT` of a sidecar or a Kafka broker", DefaultText: "the --listen address"}}

// kafkaClient asks a Kafka, or a sidecar, for a verb.
type kafkaClient struct {
	*kadm.Client
	raw  *kgo.Client
	name string // "--bootstrap 127.0.0.1:19092"

	admin  string        // the pages of the sidecar of this environment, which may be another
	waited time.Duration // for members to leave a group, by --wait
}

// connect makes sure that a Kafka answers, which asks for security; nil: for nothing.
func connect(ctx context.Context, flag, addrs string, security *upstream.Security) (*kafkaClient, error) {
	var seeds []string
	if err := settings.HostPorts(&seeds, addrs); err != nil {
		return nil, exit.Misuse(fmt.Errorf("%s: %w", flag, err))
	}
	if len(seeds) == 0 {
		return nil, exit.Misuse(fmt.Errorf("%s HOST:PORT is missing", flag))
	}
	byName := kversion.Stable() // with the topics' ids in place of names the offsets of a deleted topic could not be told
	byName.SetMaxKeyVersion(int16(kmsg.OffsetCommit), 9)
	byName.SetMaxKeyVersion(int16(kmsg.OffsetFetch), 9)
	dialer := &net.Dialer{Timeout: connectTimeout}
	client, err := kgo.NewClient(append(security.Opts(dialer.DialContext), kgo.SeedBrokers(seeds...), kgo.MaxVersions(byName),
		kgo.ClientID("offset-sidecar-cli"), kgo.SoftwareNameAndVersion("offset-sidecar", "1"), kgo.RetryTimeout(retryTimeout), kgo.DisableClientMetrics())...)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", flag, err)
	}
	k := &kafkaClient{Client: kadm.NewClient(client), raw: client, name: flag + " " + addrs}
	pinging, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	if err := client.Ping(pinging); err != nil {
		client.Close()
		switch who := identify.At(ctx, seeds[0], security); {
		case ctx.Err() != nil:
		case len(who.SASL) > 0 && flag == "--upstream":
			return nil, fmt.Errorf("%s wants a login (SASL %s): give --upstream-config the properties file of a client that has one", k.name, strings.Join(who.SASL, ", "))
		case len(who.SASL) > 0:
			return nil, fmt.Errorf("%s wants a login (SASL %s), which %s cannot give: ask a sidecar in front of it", k.name, strings.Join(who.SASL, ", "), flag)
		case who.LoginFailed:
			return nil, fmt.Errorf("cannot log in at %s: %s; %s", k.name, who.Fault, who.Fix)
		case !who.Kafka:
			return nil, fmt.Errorf("no Kafka answers at %s: %s; %s", k.name, who.Fault, who.Fix)
		}
		return nil, k.failed("connecting", err)
	}
	return k, nil
}

// bootstrap connects to --bootstrap, which is where the sidecar of this environment listens.
func bootstrap(ctx context.Context, c *verb.Line) (*kafkaClient, error) {
	config, err := c.Config("run")
	if err != nil {
		return nil, err
	}
	addrs := c.String("bootstrap")
	if addrs == "" {
		host, port, _ := net.SplitHostPort(config.Proxy.Listen)
		if port == "0" {
			return nil, exit.Misuse(errors.New("--bootstrap is missing: the sidecar's log line \"ready\" has its address, as listen"))
		}
		addrs = net.JoinHostPort(cmp.Or(host, "127.0.0.1"), port)
	}
	k, err := connect(ctx, "--bootstrap", addrs, nil)
	if err == nil {
		k.admin = config.Admin.Admin
	}
	return k, err
}

// connected gives the Kafka at --bootstrap, for a verb that asks it until the first signal. Done ends both.
func connected(c *verb.Line) (ctx context.Context, k *kafkaClient, done func(), err error) {
	ctx, stop := c.Interruptible()
	if k, err = bootstrap(ctx, c); err != nil {
		stop()
		return nil, nil, nil, err
	}
	return ctx, k, func() { k.Close(); stop() }, nil
}

// failed names the Kafka that something failed at.
func (k *kafkaClient) failed(what string, err error) error {
	if shards := (*kadm.ShardErrors)(nil); errors.As(err, &shards) && len(shards.Errs) == 1 {
		err = shards.Errs[0].Err // without the number of brokers that were asked
	}
	switch {
	case errors.Is(err, context.Canceled):
		err = errors.New("interrupted")
	case errors.Is(err, os.ErrDeadlineExceeded), errors.Is(err, context.DeadlineExceeded):
		err = fmt.Errorf("no answer in time; if that is a sidecar, 'offset-sidecar status' says why (%w)", err)
	}
	return fmt.Errorf("%s, %s: %w", k.name, phrase.Escape(what), err)
}

// member is a consumer in a group, as its coordinator knows it.
type member struct {
	ClientID string `json:"client_id"`
	Host     string `json:"host"`
	id       string
	silent   string // for how long, where that is known and matters
}

// placeholders gives the clusters of sidecars that hold a group at their upstream, each with a member that consumes nothing.
func placeholders(members []member) (clusters []string) {
	for _, m := range members {
		if name, ok := strings.CutPrefix(m.ClientID, "offset-sidecar/"); ok {
			cluster, _, _ := strings.Cut(name, "@")
			clusters = append(clusters, cluster)
		}
	}
	return clusters
}

// members gives those of a group, of the classic protocol or KIP-848's.
func (k *kafkaClient) members(ctx context.Context, group kadm.ListedGroup) (all []member, err error) {
	if group.State == "Empty" || group.State == "Dead" {
		return nil, nil
	}
	classic, err := k.DescribeGroups(ctx, group.Group)
	if err != nil {
		return nil, k.failed("describing "+group.Group, err)
	}
	for _, m := range classic[group.Group].Members {
		all = append(all, member{id: m.MemberID, ClientID: m.ClientID, Host: strings.TrimPrefix(m.ClientHost, "/")})
	}
	if len(all) > 0 || classic[group.Group].State == "Empty" || group.State == "" { // Kafka before 2.6 lists no states, and has none of the newer groups
		return all, nil
	}
	newer, err := k.DescribeConsumerGroups(ctx, group.Group)
	if err != nil {
		return nil, k.failed("describing "+group.Group, err)
	}
	for _, m := range newer[group.Group].Members {
		all = append(all, member{id: m.MemberID, ClientID: m.ClientID, Host: strings.TrimPrefix(m.ClientHost, "/")})
	}
	return all, nil
}

// nameMembers names some of them.
func nameMembers(all []member) string {
	const most = 5
	var names []string
	for _, m := range all[:min(len(all), most)] {
		names = append(names, m.ClientID+" at "+m.Host+m.silent)
	}
	if len(all) > most {
		names = append(names, fmt.Sprintf("and %d more", len(all)-most))
	}
	return phrase.Escape(strings.Join(names, ", "))
}
