package daemon

import (
	"strings"
	"testing"
)

func TestUndoCommandOmitsDefaultAddresses(t *testing.T) {
	for _, c := range []struct{ id, listen, admin, want string }{
		{"orders", "127.0.0.1:19092", "127.0.0.1:19091", "offset-sidecar groups undo --to T orders"},
		{"a b", "0.0.0.0:19092", "127.0.0.1:19091", "offset-sidecar groups undo --to T 'a b'"},
		{"-x", "[::]:9092", "127.0.0.1:19091", "offset-sidecar groups undo --bootstrap 127.0.0.1:9092 --admin 127.0.0.1:19091 --to T -- -x"},
	} {
		if got := strings.Join(undoCommand(c.id, c.listen, c.admin), " T "); got != c.want {
			t.Errorf("got %s, want %s", got, c.want)
		}
	}
}

func TestHintsOmitDefaultAddresses(t *testing.T) {
	for _, c := range []struct{ hint, listen, admin, want string }{
		{"delete it: 'offset-sidecar groups delete x'", "127.0.0.1:19092", "127.0.0.1:1", "delete it: 'offset-sidecar groups delete x'"},
		{"'offset-sidecar groups seek x --to 1'", "[::]:9092", "off", "'offset-sidecar groups seek --bootstrap 127.0.0.1:9092 x --to 1'"},
		{"'offset-sidecar adopt --check x'", "127.0.0.1:9092", "127.0.0.1:9091",
			"'offset-sidecar adopt --bootstrap 127.0.0.1:9092 --admin 127.0.0.1:9091 --check x'"},
		{"'offset-sidecar groups list'", "127.0.0.1:9092", "127.0.0.1:9091", "'offset-sidecar groups list --admin 127.0.0.1:9091'"},
		{"'offset-sidecar adopt --check x'", "127.0.0.1:19092", "off", "'offset-sidecar adopt --check x'"},
	} {
		if got := withAddressFlags(c.hint, c.listen, c.admin); got != c.want {
			t.Errorf("got %s, want %s", got, c.want)
		}
	}
}
