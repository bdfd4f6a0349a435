package pace

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/testseed"
)

func TestSharesFollowTheNeeds(t *testing.T) {
	for _, c := range []struct{ needs, want []float64 }{
		{[]float64{0, 0}, []float64{0.5, 0.5}},
		{[]float64{9, 2, 5, 1}, []float64{0.25, 0.25, 0.25, 0.25}},
		{[]float64{9, 0}, []float64{0.99, 0.01}},
		{[]float64{9, 0.1}, []float64{0.88, 0.12}},
		{[]float64{0.3, 0.1}, []float64{0.61, 0.39}},
	} {
		var ledger Ledger
		for round := range 3 {
			for i, need := range c.needs {
				share := ledger.Renew(time.Time{}, fmt.Sprint(i), need, 1)
				if round == 2 && math.Abs(share-c.want[i]) > 1e-9 {
					t.Errorf("with the needs %v, sidecar %d gets %v, want %v", c.needs, i, share, c.want[i])
				}
			}
		}
	}
}

func TestSharesNeverExceedTheRate(t *testing.T) {
	for seed := range testseed.Each(t, 0, 50) {
		random := rand.New(rand.NewPCG(seed, 0))
		var ledger Ledger
		held := map[string]float64{}
		for range 200 {
			sidecar := fmt.Sprint(random.IntN(8))
			held[sidecar] = ledger.Renew(time.Time{}, sidecar, math.Pow(2*random.Float64(), 4), 1)

			sum := 0.0
			for _, share := range held {
				sum += share
			}
			if sum > 1+1e-9 {
				t.Fatalf("seed %d: the sidecars hold %v", seed, held)
			}
		}
	}
}

func TestShareOfASilentSidecarIsGivenAwayOnlyLater(t *testing.T) {
	var ledger Ledger
	now := time.Now()
	ledger.Renew(now, "silent", 9, 1)
	if share := ledger.Renew(now.Add(shareLifetime), "other", 9, 1); share != 0 {
		t.Errorf("the other sidecar gets %v too early", share)
	}
	if share := ledger.Renew(now.Add(shareLifetime+ReportInterval), "other", 9, 1); share != 1 {
		t.Errorf("the other sidecar gets only %v", share)
	}
}
