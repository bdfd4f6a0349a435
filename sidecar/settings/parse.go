package settings

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// OneOf returns an error unless v is one of the allowed values.
func OneOf(v string, allowed ...string) error {
	if !slices.Contains(allowed, v) {
		return fmt.Errorf("must be one of %s", strings.Join(allowed, ", "))
	}
	return nil
}

// The accepted spellings of true and false.
var trueWords, falseWords = []string{"true", "yes", "on", "1"}, []string{"false", "no", "off", "0"}

func parseBool(to *bool, v string) error {
	*to = IsTrue(v)
	if !*to && !slices.Contains(falseWords, strings.ToLower(v)) {
		return fmt.Errorf("must be true or false")
	}
	return nil
}

// IsTrue reports whether the text of a boolean setting turns it on.
func IsTrue(v string) bool { return slices.Contains(trueWords, strings.ToLower(v)) }

// isOff reports whether v disables a feature. "0" does not, because it may be an incomplete address.
func isOff(v string) bool {
	v = strings.ToLower(v)
	return v != "0" && slices.Contains(falseWords, v)
}

func parseInt(to *int, v string, low, high int) (err error) {
	if *to, err = strconv.Atoi(v); err != nil {
		return fmt.Errorf("is not a whole number")
	}
	if *to < low || *to > high {
		return fmt.Errorf("must be between %d and %d", low, high)
	}
	return nil
}

func parseRatio(to *float64, v string) (err error) {
	if *to, err = strconv.ParseFloat(v, 64); err != nil || !(*to >= 0 && *to <= 1) {
		return fmt.Errorf("must be a number from 0 to 1")
	}
	return nil
}

// ParseDuration parses a Go duration (1m30s) or a number of days (7d), and checks its range.
func ParseDuration(to *time.Duration, v string, low, high time.Duration) (err error) {
	days, isDays := strings.CutSuffix(v, "d")
	if isDays {
		var n int
		if n, err = strconv.Atoi(days); err == nil && n >= 0 && n <= 36500 {
			*to = time.Duration(n) * 24 * time.Hour
		} else {
			err = strconv.ErrRange
		}
	} else {
		*to, err = time.ParseDuration(v)
	}
	if err != nil {
		return fmt.Errorf("is not a duration such as 500ms, 5s, 30m or 7d")
	}
	if *to < low || *to > high {
		return fmt.Errorf("must be between %v and %v", low, high)
	}
	return nil
}

// parseSize parses a number of bytes with an optional KiB, MiB or GiB suffix, and checks its range.
func parseSize(to *int64, v string, low, high int64) error {
	digits, unit := v, int64(1)
	for suffix, u := range map[string]int64{"KiB": 1 << 10, "MiB": 1 << 20, "GiB": 1 << 30} {
		if d, ok := strings.CutSuffix(v, suffix); ok {
			digits, unit = d, u
		}
	}

	n, err := strconv.ParseInt(digits, 10, 64)
	if err != nil || n < 0 || n > high {
		return fmt.Errorf("is not a size such as 1048576, 64KiB or 100MiB (at most %d bytes)", high)
	}

	*to = n * unit
	if *to < low || *to > high {
		return fmt.Errorf("must be between %d and %d bytes", low, high)
	}
	return nil
}

// ParseHostPorts parses a comma-separated list of host:port addresses.
func ParseHostPorts(to *[]string, v string) error {
	*to = nil
	if v == "" {
		return nil
	}
	for addr := range strings.SplitSeq(v, ",") {
		addr = strings.TrimSpace(addr)
		if addr == "" {
			return fmt.Errorf("has an extra comma: write HOST:PORT or HOST:PORT,HOST:PORT")
		}
		if err := rejectURL(addr); err != nil {
			return err
		}
		h, p, err := net.SplitHostPort(addr)
		if err != nil {
			return fmt.Errorf("%q is not HOST:PORT (such as kafka:9092; an IPv6 address goes in brackets)", addr)
		}
		if port, err := strconv.Atoi(p); err != nil || port < 1 || port > 65535 {
			return fmt.Errorf("%q: the port must be a number from 1 to 65535", addr)
		}
		if net.ParseIP(h) == nil && !hostName.MatchString(h) {
			return fmt.Errorf("%q: %q is neither a host name nor an IP address", addr, h)
		}
		*to = append(*to, addr)
	}
	return nil
}

// rejectURL returns an error for an address with a scheme, as copied from a browser or from a broker's listeners.
func rejectURL(addr string) error {
	if scheme, rest, found := strings.Cut(addr, "://"); found {
		return fmt.Errorf("%q is a URL: write %s, without %s://", addr, strings.TrimRight(rest, "/"), scheme)
	}
	return nil
}

// parseOffsetModes parses a list of PATTERN=MODE rules. A mode without a pattern applies to all other groups.
func parseOffsetModes(to *ownership.Modes, v string) error {
	modes := map[string]ownership.Mode{
		"mirror":      ownership.MirrorOffsets,
		"import":      ownership.ImportOffsets,
		"off":         ownership.Off,
		"passthrough": ownership.Passthrough,
	}
	*to = ownership.Modes{Other: ownership.MirrorOffsets}
	hasDefault := false
	for rule := range strings.SplitSeq(v, ",") {
		rule = strings.TrimSpace(rule)
		at := strings.LastIndex(rule, "=")
		mode, known := modes[rule[at+1:]]
		if isOff(rule[at+1:]) {
			mode, known = ownership.Off, true
		}
		switch {
		case !known:
			return fmt.Errorf("%q is not a mode: mirror, import, off or passthrough", rule[at+1:])
		case at == 0:
			return fmt.Errorf("%q has no pattern before the =", rule)
		case at > 0:
			for _, r := range to.Rules {
				if patternCovers(r.Pattern, rule[:at]) {
					return fmt.Errorf("pattern %q is never used: the first match wins, and %q comes before it",
						rule[:at], r.Pattern)
				}
			}
			to.Rules = append(to.Rules, ownership.ModeRule{Pattern: rule[:at], Mode: mode})
		case hasDefault:
			return fmt.Errorf("has two modes without a pattern")
		default:
			to.Other, hasDefault = mode, true
		}
	}
	return nil
}

// patternCovers reports whether pattern matches every name that other matches.
func patternCovers(pattern, other string) bool {
	filler := strings.Repeat("\x00", len(pattern)+1) // longer than the pattern's question marks can match
	return ownership.Matches(pattern, strings.ReplaceAll(other, "*", "")) &&
		ownership.Matches(pattern, strings.ReplaceAll(other, "*", filler))
}

// parseMetricFamilies parses --metrics-compat.
func parseMetricFamilies(to *[]string, v string) error {
	*to = nil
	if v == "none" || isOff(v) {
		return nil
	}
	for name := range strings.SplitSeq(v, ",") {
		name = strings.TrimSpace(name)
		if !slices.Contains(tracing.Families, name) {
			return fmt.Errorf("%q is not one of %s or none", name, strings.Join(tracing.Families, ", "))
		}
		*to = append(*to, name)
	}
	return nil
}

// parseJoinAddrs is like ParseHostPorts, but the port defaults to the gossip port.
func parseJoinAddrs(to *[]string, v string) error {
	var all []string
	for addr := range strings.SplitSeq(v, ",") {
		addr = strings.TrimSpace(addr)
		bare := strings.TrimSuffix(strings.TrimPrefix(addr, "["), "]")
		isBareIP := net.ParseIP(bare) != nil
		isBareName := addr != "" && !strings.Contains(addr, ":")
		if isBareIP || isBareName {
			_, port, _ := net.SplitHostPort(defaultGossip)
			addr = net.JoinHostPort(bare, port)
		}
		all = append(all, addr)
	}
	return ParseHostPorts(to, strings.Join(all, ","))
}

// parseTag parses a zone, machine or revision name. It must be short, because a sidecar's gossip tags share 512 bytes.
func parseTag(to *string, v string) error {
	*to = v
	if len(v) > 63 || strings.ContainsFunc(v, unicode.IsControl) {
		return fmt.Errorf("must be at most 63 bytes, without control characters")
	}
	return nil
}

// parseListenAddr parses an address to bind: an IP address or localhost, and a port, where 0 picks a free one.
func parseListenAddr(to *string, v string, mayBeOff bool) error {
	*to = ""
	if mayBeOff && isOff(v) {
		return nil
	}
	if err := rejectURL(v); err != nil {
		return err
	}
	h, p, err := net.SplitHostPort(v)
	if err != nil {
		return fmt.Errorf("is not ADDR:PORT, such as 127.0.0.1:19092 or 127.0.0.1:0")
	}
	if port, err := strconv.Atoi(p); err != nil || port < 0 || port > 65535 {
		return fmt.Errorf("the port must be a number from 0 to 65535 (0 picks a free one)")
	}
	if h == "localhost" {
		h = "127.0.0.1" // a name may resolve to either family
	}
	if h != "" && net.ParseIP(h) == nil {
		return fmt.Errorf("%q is not an IP address; a listen address cannot be a host name", h)
	}
	*to = net.JoinHostPort(h, p)
	return nil
}

// parseHost parses a host name or IP address to advertise. Kafka's strings allow 32,767 bytes, but DNS names only 253.
func parseHost(to *string, v string) error {
	wellFormed := v == "" || net.ParseIP(v) != nil || hostName.MatchString(v)
	if !wellFormed || utf8.RuneCountInString(v) > 253 {
		return fmt.Errorf("must be a host name or an IP address, without a port")
	}
	*to = v
	return nil
}
