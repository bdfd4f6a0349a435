package proxy

import "sync/atomic"

// sleeper lets one goroutine wait for a condition, without costing the others a channel operation while it is awake.
//
// No wakeup is lost if that goroutine calls prepare, checks the condition again, and only then receives from wake,
// while the others call notify after changing the condition. Wakeups may be spurious.
type sleeper struct {
	waiting atomic.Bool
	wake    chan struct{} // capacity 1
}

func (s *sleeper) init() { s.wake = make(chan struct{}, 1) }

// prepare announces that the goroutine is about to block.
func (s *sleeper) prepare() { s.waiting.Store(true) }

// notify wakes the goroutine if it has called prepare since it was last notified.
func (s *sleeper) notify() {
	if !s.waiting.Load() {
		return
	}

	wasWaiting := s.waiting.Swap(false)
	if wasWaiting {
		signal(s.wake)
	}
}

// signal wakes the goroutine that receives from wake, which has capacity 1. It never blocks.
func signal(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}
