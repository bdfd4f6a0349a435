// Package suspension measures time so that a suspended process or machine shows as a gap.
package suspension

import "time"

// Elapsed returns the time from then to now, by whichever clock has advanced more. The monotonic clock stops while the
// machine sleeps, and the wall clock may be set back.
func Elapsed(then, now time.Time) time.Duration {
	monotonic := now.Sub(then)
	wall := now.Round(0).Sub(then)
	return max(monotonic, wall)
}
