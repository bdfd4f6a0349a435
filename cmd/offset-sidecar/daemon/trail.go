package daemon

import (
	"context"
	"net"
	"net/netip"
	"regexp"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/phrase"
)

// trail gives where a group was over time, and how far behind, as the active sidecar and the upstream remember it.
func (s *Sidecar) trail(ctx context.Context, id string, since, until time.Time, step time.Duration) (*coordinator.Trail, error) {
	past, err := s.past(ctx, id)
	if err != nil {
		return nil, err
	}
	now := &coordinator.Report{}
	_ = s.askReport(ctx, coordinator.ReportConfig, id, now) // it says more than the logs' ends do, but those are enough
	trail := past.TrailBetween(since, until, step, now.Offsets)
	trail.FindLag(ctx, s.kafka)
	trail.Undo = undoCommand(id, s.Addr(), addrOf(s.pages))
	return trail, nil
}

// undoCommand is what to type on this machine to put a group back to a moment, which goes between the two parts.
func undoCommand(id, listen, admin string) []string {
	command := "offset-sidecar groups undo"
	if listen, admin = reachable(listen), reachable(admin); listen != settings.DefaultOf("listen") || admin != settings.DefaultOf("admin") {
		command += " --bootstrap " + listen + " --admin " + admin
	}
	return []string{command + " --to", phrase.LastWords(id)}
}

// advised are the commands in advice that ask a sidecar.
var advised = regexp.MustCompile(`offset-sidecar (groups (?:seek|delete|list)|adopt)\b`)

// addressed has the commands in advice ask this sidecar, if its ports are not the usual ones.
func addressed(advice, listen, admin string) string {
	listen, admin = reachable(listen), reachable(admin)
	return advised.ReplaceAllStringFunc(advice, func(command string) string {
		flags, lists := "", strings.HasSuffix(command, "list") // which asks the pages alone
		if listen != settings.DefaultOf("listen") && !lists {
			flags = " --bootstrap " + listen
		}
		if (lists || strings.HasSuffix(command, "adopt")) && admin != settings.DefaultOf("admin") && admin != "off" {
			flags += " --admin " + admin
		}
		return command + flags
	})
}

func (s *Sidecar) addressed(advice string) string {
	return addressed(advice, s.Addr(), addrOf(s.pages))
}

// reachable is the address to connect to on the machine where a listener is.
func reachable(listener string) string {
	at, err := netip.ParseAddrPort(listener)
	if err != nil || !at.Addr().IsUnspecified() {
		return listener
	}
	_, port, _ := net.SplitHostPort(listener)
	return "127.0.0.1:" + port
}
