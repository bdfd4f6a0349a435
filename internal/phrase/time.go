package phrase

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// TimeHelp describes the accepted time formats, for help and error messages.
const TimeHelp = "14:05 (most recent), yesterday 14:05, 2h30m ago, 2026-01-31T14:05 (local time), " +
	"2026-01-31T14:05:00+01:00, or @1769864700 (Unix time in seconds or milliseconds)"

// Accepted layouts: with a zone offset, in local time, and as a time of day.
var (
	zonedLayouts = []string{
		time.RFC3339, "2006-01-02T15:04Z07:00",
		"2006-01-02 15:04:05Z07:00", "2006-01-02 15:04Z07:00",
	}
	localLayouts = []string{
		"2006-01-02T15:04:05", "2006-01-02T15:04", time.DateTime, "2006-01-02 15:04",
		"2006-01-02 3:04PM", "2006-01-02 3:04:05PM", time.DateOnly,
	}
	timeOfDayLayouts = []string{"15:04", time.TimeOnly, "3:04PM", "3:04:05PM"}
)

var (
	relativeTime = regexp.MustCompile(`(?i)^(?:now)? ?-? ?(.*?)(?: ago)?$`)
	unitDuration = regexp.MustCompile(`(?i)^(\d+) ?(d|days?|hours?|hrs?|min|minutes?|sec|seconds?)$`)
	// Seconds, ms, µs or ns. These lengths cover 2001 to 2286.
	unixTime     = regexp.MustCompile(`^@?(\d{10}(?:\d{3}){0,3})(?:\.\d+)?$`)
	utcSuffix    = regexp.MustCompile(`(:\d\d(?:[.,]\d+)?) ?(?:UTC|GMT|Z)$`)
	offsetSuffix = regexp.MustCompile(`(:\d\d(?:[.,]\d+)?) ?([+-]\d\d):?(\d\d)?$`)
	zoneName     = regexp.MustCompile(`:\d\d(?:[.,]\d+)? ?([A-Z]{3,5})$`)
	amPMSuffix   = regexp.MustCompile(`(?i) ?([ap]m)$`)
	timeOfDay    = regexp.MustCompile(`(?i)^((today|yesterday),? (at )?)?\d\d?:\d\d(:[\d.,]+)? ?([ap]m)?$`)
	dayMonth     = regexp.MustCompile(`^(\d{1,2})([./-])(\d{1,2})[./-](\d{4})(.*)$`)
)

// ExactTime formats the time of a commit or record for a table, in local time. It has milliseconds, as Kafka's
// timestamps do, so that it selects its own row when it is given to ParseTime. The zero time is "-".
func ExactTime(t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return t.Local().Format("2006-01-02 15:04:05.000Z07:00")
}

// TimeArg formats a time with milliseconds and in its own zone, as one word for a command line.
func TimeArg(t time.Time) string { return t.Format("2006-01-02T15:04:05.000Z07:00") }

// ParseTime parses a time in the past. It accepts an absolute time or a duration before now, such as "2h", "-2h" or
// "2h ago". Times without a zone are in now's location.
func ParseTime(text string, now time.Time) (time.Time, error) {
	text = strings.Join(strings.Fields(text), " ")
	if ago, ok := parseAgo(relativeTime.FindStringSubmatch(text)[1]); ok {
		return ago(now), nil
	}
	at, err := parseAbsolute(text, now, now, TimeHelp)
	if err == nil && at.After(now) {
		err = fmt.Errorf("%s is in the future", at.Format(time.RFC3339))
	}
	return at, err
}

// FutureTimeHelp lists the forms that ParseFutureTime accepts.
const FutureTimeHelp = "10m (from now), 15:30 (the next), 2026-01-31T15:30 (local time), or 2026-01-31T15:30:00+01:00"

// ParseFutureTime is like ParseTime for a time after now. A duration counts from now.
func ParseFutureTime(text string, now time.Time) (time.Time, error) {
	text = strings.Join(strings.Fields(text), " ")
	at, err := parseAbsolute(text, now, now.AddDate(0, 0, 1), FutureTimeHelp)
	if ago, ok := parseAgo(text); ok {
		at, err = now.Add(now.Sub(ago(now))), nil
	}
	if err == nil && !at.After(now) {
		err = fmt.Errorf("%s is not in the future", at.Format(time.RFC3339))
	}
	return at, err
}

// parseAbsolute parses a Unix time, a date or a time of day, which means its last occurrence up to latest.
func parseAbsolute(text string, now, latest time.Time, help string) (time.Time, error) {
	if err := CheckFilledIn(text); err != nil {
		return time.Time{}, err
	}
	if digits := unixTime.FindStringSubmatch(text); digits != nil {
		n, err := strconv.ParseInt(digits[1]+strings.Repeat("0", 19-len(digits[1])), 10, 64)
		return time.Unix(0, n).In(now.Location()), err
	}
	text, err := normalizeDate(text, now)
	if err != nil {
		return time.Time{}, err
	}
	at, found := time.Time{}, false
	for _, layout := range zonedLayouts {
		if t, err := time.ParseInLocation(layout, text, now.Location()); err == nil {
			at, found = t, true
		}
	}
	for _, layout := range localLayouts {
		if t, err := time.Parse(layout, text); err == nil {
			// If the time is ambiguous, take the earlier: rereading records is safer than skipping them.
			at, found = resolveWallClock(t, now.Location())[0], true
		}
	}
	for _, layout := range timeOfDayLayouts {
		if t, err := time.Parse(layout, text); err == nil {
			at, found = lastOccurrence(t, latest), true
		}
	}
	for _, layout := range timeOfDayLayouts {
		if t, err := time.Parse(layout+"Z07:00", text); err == nil {
			_, offset := t.Zone()
			return lastOccurrence(t, latest.In(time.FixedZone("", offset))), nil
		}
	}
	if !found {
		return at, fmt.Errorf("invalid time %q: use %s", text, help)
	}
	return at, nil
}

// parseAgo parses a Go duration, or a number with a unit such as "3 days". It returns a function that subtracts the
// duration from a time. Days are calendar days, so the time of day is preserved.
func parseAgo(text string) (ago func(time.Time) time.Time, ok bool) {
	if d, err := time.ParseDuration(text); err == nil && d >= 0 {
		return func(now time.Time) time.Time { return now.Add(-d) }, true
	}
	parts := unitDuration.FindStringSubmatch(text)
	if parts == nil {
		return nil, false
	}
	n, err := strconv.Atoi(parts[1])
	unit := map[byte]time.Duration{'h': time.Hour, 'm': time.Minute, 's': time.Second}[strings.ToLower(parts[2])[0]]
	return func(now time.Time) time.Time {
		if unit == 0 {
			return now.AddDate(0, 0, -n)
		}
		return now.Add(-time.Duration(n) * unit)
	}, err == nil && n < 1e6
}

// normalizeDate rewrites the date and zone in text to match the layouts. If the order of day and month is ambiguous,
// the error shows both readings.
func normalizeDate(text string, now time.Time) (string, error) {
	day, clock, _ := strings.Cut(text, " ")
	if daysAgo, named := map[string]int{"today": 0, "yesterday": 1}[strings.ToLower(day)]; named {
		if clock = strings.TrimPrefix(clock, "at "); clock == "" {
			return "", fmt.Errorf("%s needs a time of day, such as %s 14:05", day, day)
		}
		text = now.AddDate(0, 0, -daysAgo).Format(time.DateOnly) + " " + clock
	}
	text = utcSuffix.ReplaceAllString(strings.Replace(text, ", ", " ", 1), "$1+00:00")
	text = amPMSuffix.ReplaceAllStringFunc(text, func(suffix string) string {
		return strings.ToUpper(strings.TrimSpace(suffix))
	})
	if off := offsetSuffix.FindStringSubmatch(text); off != nil {
		text = strings.TrimSuffix(text, off[0]) + off[1] + off[2] + ":" + cmp.Or(off[3], "00")
	}
	if zone := zoneName.FindStringSubmatch(text); zone != nil {
		return "", fmt.Errorf("time zone abbreviation %s is ambiguous: use a UTC offset, such as 14:05:00+01:00",
			zone[1])
	}
	parts := dayMonth.FindStringSubmatch(text)
	if parts == nil {
		if len(text) > 9 && text[4] == '/' && text[7] == '/' { // 2026/01/31
			text = strings.ReplaceAll(text[:8], "/", "-") + text[8:]
		}
		return text, nil
	}
	first, _ := strconv.Atoi(parts[1])
	second, _ := strconv.Atoi(parts[3])
	dayFirst := fmt.Sprintf("%s-%02d-%02d", parts[4], second, first)
	monthFirst := fmt.Sprintf("%s-%02d-%02d", parts[4], first, second)
	switch {
	case parts[2] == "." || first > 12 || first == second:
		return dayFirst + parts[5], nil
	case second > 12:
		return monthFirst + parts[5], nil
	}
	return "", fmt.Errorf("date %s%s%s%s%s is ambiguous: write %s or %s",
		parts[1], parts[2], parts[3], parts[2], parts[4], dayFirst, monthFirst)
}

// lastOccurrence returns the latest instant, no later than now, at which the wall clock showed the given time of day.
func lastOccurrence(clock, now time.Time) time.Time {
	for day := now.Day(); ; day-- {
		date := time.Date(now.Year(), now.Month(), day, clock.Hour(), clock.Minute(), clock.Second(),
			clock.Nanosecond(), time.UTC)
		for _, at := range slices.Backward(resolveWallClock(date, now.Location())) {
			if !at.After(now) {
				return at
			}
		}
	}
}

// resolveWallClock returns the instants at which the wall clock in zone shows the date and time of wall, which is given
// in UTC. There are two, in order, if a clock change repeated that time. If a clock change skipped it, the result is
// the instant of the change.
func resolveWallClock(wall time.Time, zone *time.Location) (instants []time.Time) {
	const day = 24 * time.Hour // exceeds any zone offset, and no zone changes twice in two days
	var at time.Time
	for _, near := range []time.Time{wall.Add(day), wall.Add(-day)} {
		_, offset := near.In(zone).Zone()
		at = wall.Add(-time.Duration(offset) * time.Second).In(zone)
		if _, then := at.Zone(); then == offset && !slices.ContainsFunc(instants, at.Equal) {
			instants = append(instants, at)
		}
	}
	if len(instants) == 0 { // at was computed with the old offset, so it lies after the change
		at, _ = at.ZoneBounds()
		return []time.Time{at}
	}
	slices.SortFunc(instants, time.Time.Compare)
	return instants
}

// IsUnixTime reports whether text would be parsed as a Unix timestamp.
func IsUnixTime(text string) bool { return unixTime.MatchString(text) }

// IsTimeOfDay reports whether text is a clock time with neither a calendar date nor a zone, such as "yesterday 14:05".
func IsTimeOfDay(text string) bool {
	return timeOfDay.MatchString(strings.Join(strings.Fields(text), " "))
}

// DependsOnZone reports whether text is a date or a time that is read in the local zone.
func DependsOnZone(text string) bool {
	in := func(zone *time.Location) time.Time {
		noon := time.Date(2000, 1, 1, 12, 0, 0, 0, time.UTC).In(zone)
		at, _ := parseAbsolute(strings.Join(strings.Fields(text), " "), noon, noon, "")
		return at
	}
	return !in(time.UTC).Equal(in(time.FixedZone("", 3600)))
}
