package pace

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func awaitFor(l *Limiter, turn *Turn, wait time.Duration, records int64) bool {
	ctx, cancel := context.WithTimeout(context.Background(), wait)
	defer cancel()
	return l.Await(ctx, turn, records, 1000)
}

// Each connection gives up long before its turn, and takes its own time to come back.
func TestConnectionsThatGiveUpKeepTheirPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l Limiter
		l.SetRate(20, 20)
		delivered := make([]int64, 12)
		end := time.Now().Add(time.Minute)
		var connections sync.WaitGroup
		for i := range delivered {
			connections.Go(func() {
				for turn := new(Turn); time.Now().Before(end); time.Sleep(time.Duration(10*i) * time.Millisecond) {
					if records := l.Step(); awaitFor(&l, turn, 250*time.Millisecond, records) {
						delivered[i] += records
					}
				}
			})
		}
		connections.Wait()

		var total int64
		for _, records := range delivered {
			total += records
		}
		if total < 1190 || total > 1210 || slices.Min(delivered) < 80 {
			t.Errorf("in a minute at 20 a second, the connections got %v", delivered)
		}
	})
}

func TestLowerLimitLeavesNoLongDebtAndNoLargeResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l Limiter
		l.SetRate(5000, 5000)
		awaitFor(&l, new(Turn), time.Second, l.Step())

		time.AfterFunc(time.Millisecond, func() { l.SetRate(5, 5) })
		if awaitFor(&l, new(Turn), time.Hour, l.Step()) {
			t.Error("a response for the old rate was delivered")
		}
		if !awaitFor(&l, new(Turn), time.Second, l.Step()) {
			t.Error("a response for the new rate had to wait for the old debt")
		}
	})
}

func TestDemandCountsABacklogOnlyIfItIsHeldBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l Limiter
		if awaitFor(&l, new(Turn), time.Minute, 1) || l.TakeDemand() != 1000 {
			t.Error("without a share, want no delivery, and the backlog as the demand")
		}

		l.SetRate(100, 100)
		awaitFor(&l, new(Turn), time.Second, 20)
		if demand := l.TakeDemand(); demand != 20 {
			t.Errorf("an application that is slower than its share has the demand %d, want 20", demand)
		}
	})
}
