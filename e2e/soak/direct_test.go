//go:build e2e && linux

package soak

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
)

// directFaults start consumers that bypass the sidecars.
var directFaults = []fault{
	{"direct consumers read", func(f *injection) error { return f.joinDirectly(true) }},
	{"direct consumers come and go", func(f *injection) error { return f.joinDirectly(false) }},
}

// longestWithDirect limits the faults of a round with direct consumers, so that no claim lapses. After a lapse,
// a partition is allowed to have two readers.
const longestWithDirect = 12 * time.Second

// joinDirectly runs a direct consumer in two of the groups. With mustRead, its time starts at its first record.
func (f *injection) joinDirectly(mustRead bool) error {
	var running sync.WaitGroup
	for _, g := range shuffled(f.rand, groups)[:2] {
		client := pick(f.rand, g.clients)
		m := &member{group: g, client: client, relay: &f.direct, name: fmt.Sprint(g.name, "-direct-", client)}
		running.Go(func() {
			if f.check(f.startMember(m)) != nil {
				return
			}
			ctx, cancel := context.WithCancel(f.t.Context())
			running.Go(func() { f.supervise(ctx, m) })
			for mustRead && !m.hasRead.Load() && ctx.Err() == nil { // the round has a time limit
				sleep.For(ctx, 200*time.Millisecond)
			}
			f.wait()
			cancel()
			m.mu.Lock()
			defer m.mu.Unlock()
			f.stopMember(m, 15*time.Second)
			if m.hasRead.Load() {
				f.directReaders.Add(1)
			}
		})
	}
	running.Wait()
	return nil
}
