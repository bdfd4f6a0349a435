package testseed

import (
	"fmt"
	"slices"
	"testing"
)

func TestVariableReplacesAllSeeds(t *testing.T) {
	for value, want := range map[string][]uint64{"": {3, 4}, "9": {9}} {
		t.Setenv(Variable, value)
		if got := slices.Collect(Each(t, 3, 2)); !slices.Equal(got, want) {
			t.Errorf("with %s=%q, the seeds are %v, want %v", Variable, value, got, want)
		}
	}
}

// recorder is a test that can fail without failing the real one.
type recorder struct {
	testing.TB
	failed bool
	log    []string
}

func (r *recorder) Failed() bool { return r.failed }
func (r *recorder) Logf(format string, args ...any) {
	r.log = append(r.log, fmt.Sprintf(format, args...))
}

func TestFirstFailedSeedIsReported(t *testing.T) {
	t.Setenv(Variable, "")
	for _, stops := range []bool{false, true} {
		r := &recorder{TB: t}
		for seed := range Each(r, 0, 5) {
			r.failed = seed >= 2
			if r.failed && stops {
				break
			}
		}
		if want := []string{"to replay, set TEST_SEED=2"}; !slices.Equal(r.log, want) {
			t.Errorf("the log is %q, want %q", r.log, want)
		}
	}
}
