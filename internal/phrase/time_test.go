package phrase

import (
	"strings"
	"testing"
	"time"
)

func TestTimeFormats(t *testing.T) {
	zone := time.FixedZone("here", 3600)
	now := time.Date(2026, 3, 2, 9, 30, 0, 0, zone)
	for text, want := range map[string]string{
		"14:05":                     "2026-03-01T14:05:00+01:00",
		"09:05:07":                  "2026-03-02T09:05:07+01:00",
		"14:05+02:00":               "2026-03-01T14:05:00+02:00",
		"08:05Z":                    "2026-03-02T08:05:00Z",
		"2h30m":                     "2026-03-02T07:00:00+01:00",
		"-1h":                       "2026-03-02T08:30:00+01:00",
		"10m ago":                   "2026-03-02T09:20:00+01:00",
		"2026-01-31":                "2026-01-31T00:00:00+01:00",
		"2026-01-31T14:05":          "2026-01-31T14:05:00+01:00",
		"2026-01-31 14:05:06":       "2026-01-31T14:05:06+01:00",
		"2026-01-31T14:05:00Z":      "2026-01-31T14:05:00Z",
		"2026-01-31T14:05:00+05:00": "2026-01-31T14:05:00+05:00",
		"2026-01-31 14:05:06+00:00": "2026-01-31T14:05:06Z",
		"2026-01-31 14:05:06 UTC":   "2026-01-31T14:05:06Z",
		"2026-01-31 14:05 -0500":    "2026-01-31T14:05:00-05:00",
		"2026-01-31 14:05:06,123":   "2026-01-31T14:05:06+01:00",
		"2026/01/31 14:05:06":       "2026-01-31T14:05:06+01:00",
		"31.01.2026 14:05":          "2026-01-31T14:05:00+01:00",
		"1/31/2026, 2:05:06 PM":     "2026-01-31T14:05:06+01:00",
		"2:05pm":                    "2026-03-01T14:05:00+01:00",
		"yesterday 14:05":           "2026-03-01T14:05:00+01:00",
		"today at 09:05":            "2026-03-02T09:05:00+01:00",
		"now-2h":                    "2026-03-02T07:30:00+01:00",
		"2 hours ago":               "2026-03-02T07:30:00+01:00",
		"3d":                        "2026-02-27T09:30:00+01:00",
		"1772433000":                "2026-03-02T07:30:00+01:00",
		"@1772433000.5":             "2026-03-02T07:30:00+01:00",
		"1772433000123":             "2026-03-02T07:30:00+01:00",
		"1772443000":                "",
		"14:05 CET":                 "",
		"yesterday":                 "",
		"2026-03-02T10:00":          "",
		"25:00":                     "",
		"1234":                      "",
		"":                          "",
	} {
		got, err := ParseTime(text, now)
		if (err != nil) != (want == "") || err == nil && got.Format(time.RFC3339) != want {
			t.Errorf("%q: %v %v, want %s", text, got, err, want)
		}
	}
}

func TestFutureTimeFormats(t *testing.T) {
	now := time.Date(2026, 3, 2, 9, 30, 0, 0, time.UTC)
	for text, want := range map[string]string{
		"10m":              "2026-03-02T09:40:00Z",
		"2 days":           "2026-03-04T09:30:00Z",
		"15:30":            "2026-03-02T15:30:00Z",
		"09:00":            "2026-03-03T09:00:00Z",
		"2026-04-01T08:00": "2026-04-01T08:00:00Z",
		"2026-03-01T08:00": "",
		"0s":               "",
		"-10m":             "",
		"10m ago":          "",
	} {
		got, err := ParseFutureTime(text, now)
		if (err != nil) != (want == "") || err == nil && got.Format(time.RFC3339) != want {
			t.Errorf("%s: got %v, %v; want %q", text, got, err, want)
		}
	}
}

func TestAmbiguousTimeIsRejected(t *testing.T) {
	_, err := ParseTime("03/04/2026 14:05", time.Date(2026, 12, 1, 0, 0, 0, 0, time.UTC))
	if err == nil || !strings.Contains(err.Error(), "is ambiguous: write 2026-04-03 or 2026-03-04") {
		t.Error(err)
	}
}

// When daylight saving time changes, a time of day occurs twice or not at all, and the day has 23 or 25 hours.
func TestTimesAcrossDaylightSavingChanges(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	beirut, err := time.LoadLocation("Asia/Beirut")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		zone            *time.Location
		now, text, want string
	}{
		{berlin, "2026-03-29T09:00:00+02:00", "14:05", "2026-03-28T14:05:00+01:00"}, // 18 hours ago, not 19
		{berlin, "2026-10-25T09:00:00+01:00", "14:05", "2026-10-24T14:05:00+02:00"},
		{berlin, "2026-10-25T09:00:00+01:00", "09:05", "2026-10-24T09:05:00+02:00"}, // 24 h 55 min ago
		// 02:30 was skipped, so it resolves to the jump from 02:00 to 03:00.
		{berlin, "2026-03-29T09:00:00+02:00", "02:30", "2026-03-29T03:00:00+02:00"},
		{berlin, "2026-04-01T09:00:00+02:00", "2026-03-29T02:30", "2026-03-29T03:00:00+02:00"},
		{beirut, "2026-04-01T09:00:00+03:00", "2026-03-29", "2026-03-29T01:00:00+03:00"},
		// 02:30 occurred twice.
		{berlin, "2026-10-25T02:45:00+02:00", "02:30", "2026-10-25T02:30:00+02:00"},
		{berlin, "2026-10-25T02:15:00+01:00", "02:30", "2026-10-25T02:30:00+02:00"},
		{berlin, "2026-10-25T02:45:00+01:00", "02:30", "2026-10-25T02:30:00+01:00"},
		{berlin, "2026-10-26T01:00:00+01:00", "02:30", "2026-10-25T02:30:00+01:00"},
		{berlin, "2026-10-26T09:00:00+01:00", "2026-10-25T02:30", "2026-10-25T02:30:00+02:00"},
		{berlin, "2026-10-26T09:00:00+01:00", "2026-10-25 02:30+01:00", "2026-10-25T02:30:00+01:00"},
	} {
		now, err := time.Parse(time.RFC3339, c.now)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := ParseTime(c.text, now.In(c.zone)); err != nil || got.Format(time.RFC3339) != c.want {
			t.Errorf("%s at %s: %s (%v), not %s", c.text, c.now, got.Format(time.RFC3339), err, c.want)
		}
	}
}
