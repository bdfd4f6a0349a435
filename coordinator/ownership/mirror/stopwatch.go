package mirror

import "time"

// stopwatch measures for how long a condition has held without a break. The zero value is not running.
type stopwatch struct{ startedAt time.Time }

// keepRunning starts the stopwatch, unless it is running.
func (s *stopwatch) keepRunning() {
	if !s.isRunning() {
		s.startedAt = time.Now()
	}
}

func (s *stopwatch) reset() { *s = stopwatch{} }

func (s *stopwatch) isRunning() bool { return !s.startedAt.IsZero() }

// elapsed is valid only while the stopwatch is running.
func (s *stopwatch) elapsed() time.Duration { return time.Since(s.startedAt) }
