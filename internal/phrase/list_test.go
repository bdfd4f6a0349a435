package phrase

import (
	"strings"
	"testing"
)

func TestListsCountRepeatedNames(t *testing.T) {
	names := strings.Fields("a b a c d e f f a")
	if got, want := ShortList(names, " and "), "a (3 times), b, c, d, e and 2 more"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if got, want := List(names), "a (3 times), b, c, d, e, f (2 times)"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
