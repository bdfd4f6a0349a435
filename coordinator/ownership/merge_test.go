package ownership

import (
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

func TestResolveFollowsRuleFour(t *testing.T) {
	for name, c := range map[string]struct{ stored, sent, local, upstream, want int64 }{
		"only a local commit":                {40, 40, 50, 40, 50},
		"only a local rewind":                {40, 40, 10, 40, 10},
		"only a local deletion":              {40, 40, none, 40, none},
		"only an upstream commit":            {40, 40, 40, 50, 50},
		"only an upstream rewind":            {40, 40, 40, 10, 10},
		"only an upstream deletion":          {40, 40, 40, none, none},
		"both advanced, local further":       {40, 40, 60, 50, 60},
		"both advanced, upstream further":    {40, 40, 50, 60, 60},
		"local rewind against a commit":      {40, 40, 10, 60, 10},
		"upstream rewind against a commit":   {40, 40, 60, 10, 10},
		"two rewinds":                        {40, 40, 20, 10, 10},
		"local deletion against a rewind":    {40, 40, none, 10, 10},
		"upstream deletion against a commit": {40, 40, 50, none, 50},
		"an unconfirmed write has arrived":   {40, 50, 45, 50, 45},
		"an unconfirmed rewind has arrived":  {40, 10, 45, 10, 45},
		"an unconfirmed write was lost":      {40, 50, 50, 40, 50},
		"rewind below an unconfirmed write":  {40, 50, 45, 60, 45},
		"no base, local is higher":           {none, none, 40, 10, 40},
		"no base, upstream is higher":        {none, none, 10, 40, 40},
	} {
		if got := resolve(group.Base{Stored: c.stored, Sent: c.sent}, c.local, c.upstream); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}
