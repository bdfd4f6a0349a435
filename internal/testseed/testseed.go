// Package testseed lets one environment variable replay any seeded test:
//
//	TEST_SEED=7 go test -run NAME ./PACKAGE
package testseed

import (
	"fmt"
	"iter"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
)

// Variable names the one seed that tests use in place of their own.
const Variable = "TEST_SEED"

// Random returns a new seed that is short enough to type.
func Random() uint64 { return rand.Uint64N(1_000_000) }

// Range returns count seeds, starting with first. If Variable is set, it returns only that seed.
func Range(first uint64, count int) []uint64 {
	if text := os.Getenv(Variable); text != "" {
		seed, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			panic(fmt.Sprintf("%s=%s is not a seed: set it to the number that a failed test has printed", Variable, text))
		}
		return []uint64{seed}
	}

	seeds := make([]uint64, count)
	for i := range seeds {
		seeds[i] = first + uint64(i)
	}
	return seeds
}

// Each iterates over Range. It prints how to replay the first seed during which t fails.
func Each(t testing.TB, first uint64, count int) iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		var current uint64
		hadFailed := t.Failed()
		reportFailure := func() {
			if t.Failed() && !hadFailed {
				hadFailed = true
				report(t, current)
			}
		}
		defer reportFailure() // after Fatal

		for _, current = range Range(first, count) {
			if !yield(current) {
				return
			}
			reportFailure()
		}
	}
}

// One returns the seed in Variable, or else usual. It prints how to replay that seed if t fails.
func One(t testing.TB, usual uint64) uint64 {
	seed := Range(usual, 1)[0]
	t.Cleanup(func() {
		if t.Failed() {
			report(t, seed)
		}
	})
	return seed
}

func report(t testing.TB, seed uint64) { t.Logf("to replay, set %s=%d", Variable, seed) }
