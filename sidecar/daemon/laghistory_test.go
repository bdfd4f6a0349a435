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
	for _, c := range []struct{ listen, admin, want string }{
		{"127.0.0.1:19092", "127.0.0.1:19091", "offset-sidecar adopt"},
		{"127.0.0.1:19092", "off", "offset-sidecar adopt"},
		{"[::]:9092", "off", "offset-sidecar adopt --bootstrap 127.0.0.1:9092"},
		{"127.0.0.1:9092", "127.0.0.1:9091", "offset-sidecar adopt --bootstrap 127.0.0.1:9092 --admin 127.0.0.1:9091"},
	} {
		if got := addressOf(c.listen, c.admin).Migration("adopt").String(); got != c.want {
			t.Errorf("got %s, want %s", got, c.want)
		}
	}
}
