package subcommand

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
)

// ParseZone accepts exactly the values that tzset(3) does.
func TestParseZoneMatchesTzset(t *testing.T) {
	winter, summer := time.Unix(1767225600, 0), time.Unix(1782864000, 0) // 2026-01-01, 2026-07-01
	for tz, want := range map[string]string{
		"":                                 "00:00Z 00:00Z",
		"UTC":                              "00:00Z 00:00Z",
		"Europe/Berlin":                    "01:00+01:00 02:00+02:00",
		":Europe/Berlin":                   "01:00+01:00 02:00+02:00",
		"EST5EDT":                          "19:00-05:00 20:00-04:00",
		"CET-1":                            "01:00+01:00 01:00+01:00",
		"CET-1CEST":                        "01:00+01:00 02:00+02:00",
		"CET-1CEST,M3.5.0,M10.5.0/3":       "01:00+01:00 02:00+02:00",
		"AEST-10AEDT,M10.1.0,M4.1.0/3":     "11:00+11:00 10:00+10:00",
		"UTC+2":                            "22:00-02:00 22:00-02:00", // POSIX counts to the west
		"<+0330>-3:30":                     "03:30+03:30 03:30+03:30",
		"Europe/Berln":                     "",
		"Europe/Berlin2":                   "",
		"Local":                            "",
		"CET":                              "01:00+01:00 02:00+02:00",
		"XYZ":                              "",
		"CET-1CEST,whenever":               "",
		"../UTC":                           "",
		"/no/such/file":                    "",
		cmdtest.File(t, "zone", "nothing"): "",
		"2":                                "",
		"+02:00":                           "",
	} {
		zone, err := ParseZone(tz)
		got := ""
		if err == nil {
			got = winter.In(zone).Format("15:04Z07:00") + " " + summer.In(zone).Format("15:04Z07:00")
		} else if !strings.HasPrefix(err.Error(), fmt.Sprintf("TZ is %q", tz)) {
			t.Errorf("%q: %v", tz, err)
		}
		if got != want {
			t.Errorf("%q: got %s, want %s (%v)", tz, got, want, err)
		}
	}
}

// time.Local is global, so changing it in this process would affect parallel tests.
func TestSetLocalZoneAppliesTZ(t *testing.T) {
	if os.Getenv("SHOW_TIME") != "" {
		SetLocalZone(os.LookupEnv)
		fmt.Println(time.Unix(0, 0).Format(time.RFC3339))
		return
	}
	for tz, want := range map[string]string{"Asia/Kolkata": "1970-01-01T05:30:00+05:30", "XYZ+3": "1969-12-31T21:00:00-03:00"} {
		self := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		self.Env = append(os.Environ(), "SHOW_TIME=1", "TZ="+tz)
		if out, err := self.Output(); err != nil || !strings.HasPrefix(string(out), want+"\n") {
			t.Errorf("%s: got %s (%v), want %s", tz, out, err, want)
		}
	}
}
