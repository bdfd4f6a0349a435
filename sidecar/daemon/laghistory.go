package daemon

import (
	"context"
	"net"
	"net/netip"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
)

// lagHistory returns a group's offsets and lag over time, from its commit history and the upstream logs.
func (s *Sidecar) lagHistory(
	ctx context.Context, id string, since, until time.Time, step time.Duration,
) (*lag.History, error) {
	history, err := s.commitHistory(ctx, id)
	if err != nil {
		return nil, err
	}
	current := &report.Report{}
	_ = s.fetchReport(ctx, api.ReportConfig, id, current) // optional: the logs' end offsets are enough without it
	sampled := history.Sample(since, until, step, current.Offsets)
	sampled.FindLag(ctx, s.topicUpstream)
	sampled.Undo = undoCommand(id, s.Addr(), addrOf(s.adminListener))
	return sampled, nil
}

// undoCommand returns the local command line that restores a group's offsets, in two parts. The time goes between them.
func undoCommand(id, listen, admin string) []string {
	command := phrase.NewCommand("groups", "undo").With(undoFlags(listen, admin)...).With("--to")
	return []string{command.String(), phrase.GroupArgs(id)}
}

// addressOf returns the flags with which a suggested command reaches a sidecar. It omits default addresses.
func addressOf(listen, admin string) (a report.Address) {
	listen, admin = dialAddr(listen), dialAddr(admin)
	if listen != settings.DefaultOf("listen") {
		a.Client = []string{"--bootstrap", listen}
	}
	if admin != settings.DefaultOf("admin") && admin != "off" {
		a.Admin = []string{"--admin", admin}
	}
	return a
}

// address returns the flags with which a suggested command reaches this sidecar and its upstream cluster.
func (s *Sidecar) address() report.Address {
	a := addressOf(s.Addr(), addrOf(s.adminListener))
	a.Backfill = phrase.NewCommand("backfill", "--bootstrap", dialAddr(s.Addr()),
		"--upstream", strings.Join(s.config.Upstream.Seeds, ","))
	if s.config.Upstream.Security != nil {
		a.Backfill = a.Backfill.WithPlaceholder("--upstream-config",
			phrase.NewPlaceholder("FILE", "the properties file with the brokers' TLS and SASL settings"))
	}
	return a
}

// dialAddr returns the address at which a local client reaches listener.
func dialAddr(listener string) string {
	at, err := netip.ParseAddrPort(listener)
	if err != nil || !at.Addr().IsUnspecified() {
		return listener
	}
	_, port, _ := net.SplitHostPort(listener)
	return "127.0.0.1:" + port
}
