package phrase

import (
	"math"
	"time"

	"github.com/dustin/go-humanize"
)

// Thousands formats n with thousands separators, as in "16,000".
func Thousands(n int64) string { return humanize.Comma(n) }

// Duration formats d roughly, as in "21 minutes".
func Duration(d time.Duration) string {
	for _, unit := range []struct {
		length time.Duration
		name   string
	}{{24 * time.Hour, "day"}, {time.Hour, "hour"}, {time.Minute, "minute"}} {
		if d >= 2*unit.length {
			return Quantity(int(d/unit.length), unit.name)
		}
	}
	return Quantity(int(math.Round(max(0, d.Seconds()))), "second")
}
