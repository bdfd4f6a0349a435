package suggest

import (
	"testing"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
)

func TestArgumentsThatLookLikeFlagsComeLast(t *testing.T) {
	for _, c := range []struct{ group, topic, want string }{
		{"a b", "t", "'a b' t:0:0-4 --execute"},
		{"-dash", "t", "--execute -- -dash t:0:0-4"},
		{"g", "-t", "--execute -- g -t:0:0-4"},
	} {
		got := AdvanceCommand(c.group, rangefile.Ranges{{Topic: c.topic, Stop: 5}}, "--execute").String()
		if want := "offset-sidecar groups advance " + c.want; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
