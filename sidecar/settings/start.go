package settings

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/internal/listoffsets"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// startRulePattern matches GROUP/TOPIC=POSITION. A group name may contain any character, but a topic name has no / or
// =.
var startRulePattern = regexp.MustCompile(`^(.+)/([a-zA-Z0-9._*?-]+) *= *([^=]+)$`)

// parseStartRules parses --start.
func parseStartRules(to *[]coordinator.StartRule, v string) error {
	*to = nil
	for text := range strings.SplitSeq(v, ",") {
		if text = strings.TrimSpace(text); text == "" {
			continue
		}
		parts := startRulePattern.FindStringSubmatch(text)
		if parts == nil {
			return fmt.Errorf("%q is not a valid rule: write GROUP/TOPIC=POSITION, "+
				"such as billing/orders=earliest or test-*/*=-2h", text)
		}
		rule := coordinator.StartRule{Group: parts[1], Topic: parts[2], Position: parts[3], Offset: -1}
		if err := parseStartPosition(&rule); err != nil {
			return err
		}
		for _, r := range *to {
			if patternCovers(r.Group, rule.Group) && patternCovers(r.Topic, rule.Topic) {
				return fmt.Errorf("rule %q is never used: the first match wins, and %s/%s comes before it",
					text, r.Group, r.Topic)
			}
		}
		*to = append(*to, rule)
	}
	return nil
}

// parseStartPosition parses rule.Position. A relative time such as -2h is evaluated each time the rule is applied.
func parseStartPosition(rule *coordinator.StartRule) error {
	text := rule.Position
	named := map[string]int64{"earliest": listoffsets.Earliest, "latest": listoffsets.Latest}
	if timestamp, ok := named[strings.ToLower(text)]; ok {
		rule.Timestamp = func(time.Time) int64 { return timestamp }
		return nil
	}
	if offset, err := strconv.ParseUint(text, 10, 63); err == nil {
		rule.Offset = int64(offset)
		return nil
	}
	first, err := phrase.ParseTime(text, time.Now())
	if err != nil {
		return fmt.Errorf("the position must be earliest, latest, an offset or a time "+
			"(a plain number is an offset; prefix it with @ for a timestamp): %w", err)
	}
	rule.Timestamp = func(now time.Time) int64 {
		at, err := phrase.ParseTime(text, now)
		if err != nil { // for example "today 14:05" on the next morning
			at = first
		}
		return max(at.UnixMilli(), 0)
	}
	return nil
}
