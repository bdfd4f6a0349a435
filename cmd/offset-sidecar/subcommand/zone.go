package subcommand

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
	_ "time/tzdata" // the container image has no zone files

	"github.com/offset-sidecar/offset-sidecar/internal/input"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
)

// zoneOptional lists the subcommands that tolerate an invalid TZ: the sidecar itself, and its health checks and hooks.
// Commits must not fail over the time format of a log. All other subcommands parse or print times, or are run
// interactively.
var zoneOptional = []string{"run", "dev", "wait", "handover", "shutdown"}

// checkZone returns an error if TZ is invalid and the subcommand needs it.
func (p *Program) checkZone(command string) error {
	if tz, ok := p.Lookup("TZ"); ok && !slices.Contains(zoneOptional, command) {
		if _, err := ParseZone(tz); err != nil {
			return exit.UsageError(err)
		}
	}
	return nil
}

// IsInPodWithoutZone reports whether the program runs in Kubernetes, and uses UTC only because neither TZ nor
// /etc/localtime sets a zone.
func (p *Program) IsInPodWithoutZone() bool {
	_, isInPod := p.Lookup("KUBERNETES_SERVICE_HOST")
	_, hasVariable := p.Lookup("TZ")
	zone, _ := time.Now().Zone()
	return isInPod && !hasVariable && zone == "UTC"
}

// SetLocalZone sets time.Local from TZ. Go itself does not understand POSIX rules, and silently falls back to UTC.
func SetLocalZone(lookup func(string) (string, bool)) {
	if tz, ok := lookup("TZ"); ok {
		if zone, err := ParseZone(tz); err == nil {
			time.Local = zone
		}
	}
}

// ParseZone parses a TZ value like tzset(3): "" is UTC, and a leading colon is ignored.
func ParseZone(tz string) (*time.Location, error) {
	name := strings.TrimPrefix(tz, ":")
	if strings.HasPrefix(name, "/") {
		content, err := input.Settings.ReadFile(name)
		if err != nil {
			return nil, fmt.Errorf("TZ is %q: %w", tz, err)
		}
		zone, err := time.LoadLocationFromTZData(name, content)
		if err != nil {
			return nil, fmt.Errorf("TZ is %q, which is not a time zone file", tz)
		}
		return zone, nil
	}
	// Go would resolve "Local" to the zone being set.
	if zone, err := time.LoadLocation(name); err == nil && name != "Local" {
		return zone, nil
	}
	if zone := posixZone(name); zone != nil {
		return zone, nil
	}
	return nil, fmt.Errorf("TZ is %q, which is not a time zone: use a name such as Europe/Berlin or UTC, "+
		"the path of a zone file, or a POSIX rule such as CET-1CEST,M3.5.0,M10.5.0/3", tz)
}

// posixRule matches the start of a POSIX TZ rule: a name and an offset west of UTC. Package time does not validate the
// name.
var posixRule = regexp.MustCompile(`^([A-Za-z]{3,}|<[A-Za-z0-9+-]{3,}>)[+-]?[0-9]`)

// posixZone parses a POSIX TZ rule, or returns nil if it is invalid. Package time accepts such a rule only in the
// footer of a zone file, for the years after the last transition (RFC 8536), so this builds a file without transitions.
func posixZone(rule string) *time.Location {
	if !posixRule.MatchString(rule) {
		return nil
	}
	const magic, version, reserved = "TZif", "2", 15
	emptyHeader := magic + version + strings.Repeat("\x00", reserved+6*4) // for version 1
	header := []byte(emptyHeader)
	header[len(header)-5], header[len(header)-1] = 1, 1  // one local time type, one byte of names
	unnamedUTC := strings.Repeat("\x00", 4+1+1) + "\x00" // that type, and its empty name
	content := emptyHeader + string(header) + unnamedUTC + "\n" + rule + "\n"
	zone, err := time.LoadLocationFromTZData(rule, []byte(content))
	if err != nil {
		return nil
	}
	if name, _ := time.Unix(0, 0).In(zone).Zone(); name == "" { // the rule was invalid, so the unnamed type applies
		return nil
	}
	return zone
}
