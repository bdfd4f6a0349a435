// Package tier sizes tests for the way in which they are run.
//
//	go test -short      the smallest samples, for the race detector
//	go test             samples of the simulations and of the exhaustive cases
//	go test -tags full  everything
//
// A test that cannot be sampled, or that needs more than Go, belongs in a file with the build tag full. One that is
// too slow only with the race detector has the constraint "!race || full".
package tier

import (
	"flag"
	"runtime"
	"strconv"
	"testing"
)

// Size returns short with -short, all with the build tag full, and otherwise sample.
func Size[T any](short, sample, all T) T {
	switch {
	case testing.Short():
		return short
	case full:
		return all
	}
	return sample
}

// Sampler returns a function that reports whether to run the next case. It selects one in short cases with -short, all
// of them with the build tag full, and otherwise one in sample. The first case is always selected.
//
// In nested loops, choose numbers that share no factor with the length of the inner loop.
func Sampler(short, sample int) (selected func() bool) {
	stride, n := Size(short, sample, 1), -1
	return func() bool {
		n++
		return n%stride == 0
	}
}

// RaiseParallel raises the default of -parallel to n, for tests that mostly wait. Call it from TestMain.
func RaiseParallel(n int) {
	if err := flag.Set("test.parallel", strconv.Itoa(max(n, runtime.GOMAXPROCS(0)))); err != nil {
		panic(err)
	}
}
