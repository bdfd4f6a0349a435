package group

import (
	"math/rand/v2"
	"testing"
	"time"
)

func TestBaseReaderAgreesWithBasesInAnyOrder(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 0))
	draw := func() Partition {
		return Partition{[]string{"a", "b"}[random.IntN(2)], random.Int32N(4 * partitionsPerRecord)}
	}

	s := NewState(DefaultConfig())
	var offsets []Offset
	for i := range int64(100) {
		offsets = append(offsets, Offset{Partition: draw(), Offset: i})
	}
	s.Edit(time.Now(), func(e Editor) { e.RecordStored("g", offsets) })

	all, reader := s.Bases("g"), s.ReadBases("g")
	for range 1000 {
		for p := draw(); random.IntN(40) > 0; p.Index += random.Int32N(3) {
			want, exists := all[p]
			if !exists {
				want = BaseAt(-1)
			}
			if got := reader.Base(p); got != want {
				t.Fatalf("%v has the base %v, want %v", p, got, want)
			}
		}
	}
}
