package settings

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/phrase"
)

// startRule is GROUP/TOPIC=POSITION. A group's name may have any character, a topic's neither / nor =.
var startRule = regexp.MustCompile(`^(.+)/([a-zA-Z0-9._*?-]+) *= *([^=]+)$`)

// startRules reads --start.
func startRules(to *[]coordinator.StartRule, v string) error {
	*to = nil
	for text := range strings.SplitSeq(v, ",") {
		if text = strings.TrimSpace(text); text == "" {
			continue
		}
		parts := startRule.FindStringSubmatch(text)
		if parts == nil {
			return fmt.Errorf("%q is no rule: write GROUP/TOPIC=POSITION, such as billing/orders=earliest or test-*/*=-2h", text)
		}
		rule := coordinator.StartRule{Group: parts[1], Topic: parts[2], Position: parts[3], Offset: -1}
		if err := readPosition(&rule); err != nil {
			return err
		}
		for _, r := range *to {
			if covers(r.Group, rule.Group) && covers(r.Topic, rule.Topic) {
				return fmt.Errorf("the first rule that matches holds, so %s/%s before %q leaves nothing to it", r.Group, r.Topic, text)
			}
		}
		*to = append(*to, rule)
	}
	return nil
}

// readPosition reads a rule's Position. A time such as -2h counts from the moment at which a group asks.
func readPosition(rule *coordinator.StartRule) error {
	text := rule.Position
	if end, named := map[string]int64{"earliest": coordinator.Earliest, "latest": coordinator.Latest}[strings.ToLower(text)]; named {
		rule.Timestamp = func(time.Time) int64 { return end }
		return nil
	}
	if offset, err := strconv.ParseUint(text, 10, 63); err == nil {
		rule.Offset = int64(offset)
		return nil
	}
	first, err := phrase.ParseMoment(text, time.Now())
	if err != nil {
		return fmt.Errorf("a position is earliest, latest, an offset or a time (a number alone is an offset; @ before it makes it a time): %w", err)
	}
	rule.Timestamp = func(now time.Time) int64 {
		at, err := phrase.ParseMoment(text, now)
		if err != nil { // "today 14:05", the next morning
			at = first
		}
		return max(at.UnixMilli(), 0)
	}
	return nil
}
