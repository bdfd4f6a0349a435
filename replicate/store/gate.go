package store

import "sync"

// dbGate tracks the readers and writers of the database. Closing badger unmaps the memory that they read, so it must
// wait for them. Later callers get ErrClosing, because some components outlive the store.
type dbGate struct {
	mu     sync.Mutex
	closed bool
	active sync.WaitGroup
}

func (u *dbGate) enter() error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.closed {
		return ErrClosing
	}
	u.active.Add(1)
	return nil
}

func (u *dbGate) leave() { u.active.Done() }

// close rejects new users.
func (u *dbGate) close() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.closed = true
}
