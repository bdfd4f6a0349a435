package peer

import (
	"bytes"
	"testing"
	"uuid"
)

// Arbitrary bytes from a peer must either decode or return an error.
func FuzzHello(f *testing.F) {
	own := Identity{Cluster: "orders", ClusterID: clusterA, Node: uuid.NewV4().String()}
	h, _ := hello{kind: KindRaft, version: 1, from: own}.encode()
	a, _ := helloResponse{version: 1, node: uuid.NewV4(), message: "no"}.encode()
	f.Add(h[6:])
	f.Add(a[2:])
	f.Fuzz(func(t *testing.T, b []byte) {
		if h, err := decodeHello(b); err == nil && len(b) <= maxHelloSize {
			again, err := h.encode()
			if err != nil || !bytes.HasPrefix(b, again[6:]) {
				t.Errorf("%x came from %x, %v", again, b, err)
			}
		}
		if a, err := decodeHelloResponse(b); err == nil && len(b) <= maxHelloSize {
			again, err := a.encode()
			if err != nil || !bytes.HasPrefix(b, again[2:]) {
				t.Errorf("%x came from %x, %v", again, b, err)
			}
		}
	})
}
