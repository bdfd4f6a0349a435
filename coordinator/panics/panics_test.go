package panics

import (
	"strings"
	"testing"
)

func breakInvariant() { panic("bug") }

func TestPanicKeepsItsStackAcrossGoroutines(t *testing.T) {
	var g WaitGroup
	g.Go(func() {})
	if err := Catch(g.Wait); err != nil {
		t.Fatal(err)
	}
	g.Go(breakInvariant)
	err := Catch(g.Wait)
	if err == nil || !strings.HasPrefix(err.Error(), "broken invariant: bug\n") ||
		!strings.Contains(err.Error(), "panics.breakInvariant") {
		t.Errorf("got %v", err)
	}
}
