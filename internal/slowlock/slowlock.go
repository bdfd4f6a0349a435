// Package slowlock has a mutex for critical sections that wait for the network or for a timer.
//
// Under testing/synctest, the clock stands still while a goroutine waits for a sync.Mutex. If the holder waits for that
// clock, both wait forever. A wait for this mutex lets the clock advance.
package slowlock

import "sync"

// Mutex is a mutual exclusion lock that serves its waiters in order. The zero value is unlocked.
type Mutex struct {
	create sync.Once
	holder chan struct{} // has a value while the mutex is locked
}

// Lock waits until the mutex is free, and locks it.
func (m *Mutex) Lock() {
	m.create.Do(func() { m.holder = make(chan struct{}, 1) })
	m.holder <- struct{}{}
}

// Unlock unlocks the mutex. It panics if that is not locked.
func (m *Mutex) Unlock() {
	select {
	case <-m.holder:
	default:
		panic("slowlock: unlock of an unlocked mutex")
	}
}

// OnceValue is like [sync.OnceValue] for a function that waits. If f panics, the next caller calls it again.
func OnceValue[T any](f func() T) func() T {
	var m Mutex
	var value T
	isKnown := false

	return func() T {
		m.Lock()
		defer m.Unlock()
		if !isKnown {
			value = f()
			isKnown = true
		}
		return value
	}
}
