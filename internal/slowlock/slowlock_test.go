package slowlock

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestHoldersTakeTurnsWhileTheFakeClockAdvances(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m Mutex
		var holders sync.WaitGroup
		start := time.Now()
		for range 3 {
			holders.Go(func() {
				m.Lock()
				defer m.Unlock()
				time.Sleep(time.Second)
			})
		}
		holders.Wait()
		if took := time.Since(start); took != 3*time.Second {
			t.Errorf("three holders of a second each took %v, want 3s", took)
		}
	})
}

func TestCallersOfOnceValueShareOneSlowCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		calls := 0
		get := OnceValue(func() int {
			time.Sleep(time.Second)
			calls++
			return calls
		})

		var callers sync.WaitGroup
		for range 3 {
			callers.Go(func() {
				if got := get(); got != 1 {
					t.Errorf("got the result of call %d, want that of the first", got)
				}
			})
		}
		callers.Wait()
	})
}
