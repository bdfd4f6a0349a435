package daemon

import (
	"context"
	"net"
	"net/netip"
	"regexp"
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

// hintCommand matches the commands in hints that connect to a sidecar.
var hintCommand = regexp.MustCompile(`offset-sidecar (groups (?:seek|peek|pause|resume|delete|list)|adopt)\b`)

// withAddressFlags adds --bootstrap and --admin to the commands in a hint if this sidecar does not use the default
// addresses.
func withAddressFlags(hint, listen, admin string) string {
	listen, admin = dialAddr(listen), dialAddr(admin)
	return hintCommand.ReplaceAllStringFunc(hint, func(command string) string {
		flags, lists := "", strings.HasSuffix(command, "list") // list uses only the admin API
		if listen != settings.DefaultOf("listen") && !lists {
			flags = " --bootstrap " + listen
		}
		usesAdmin := lists || strings.HasSuffix(command, "adopt") || strings.HasSuffix(command, "peek")
		if usesAdmin && admin != settings.DefaultOf("admin") && admin != "off" {
			flags += " --admin " + admin
		}
		return command + flags
	})
}

func (s *Sidecar) withAddressFlags(hint string) string {
	return withAddressFlags(hint, s.Addr(), addrOf(s.adminListener))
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
