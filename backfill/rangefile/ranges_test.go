package rangefile

import (
	"maps"
	"math/rand/v2"
	"reflect"
	"testing"
)

func orders(partition int32, start, stop int64) Range {
	return Range{Topic: "orders", TopicID: TopicID{1}, Partition: partition, Start: start, Stop: stop}
}

func randomRanges(random *rand.Rand) (all Ranges) {
	for range random.IntN(10) {
		start := random.Int64N(40)
		r := orders(random.Int32N(2), start, start+random.Int64N(15))
		r.TopicID[0] = byte(random.IntN(2))
		all = append(all, r)
	}
	return all
}

// offsetsOf returns every offset as a range of its own.
func offsetsOf(sets ...Ranges) map[Range]bool {
	offsets := map[Range]bool{}
	for _, set := range sets {
		for _, r := range set {
			for offset := r.Start; offset < r.Stop; offset++ {
				offsets[Range{r.Topic, r.TopicID, r.Partition, offset, offset + 1}] = true
			}
		}
	}
	return offsets
}

func TestUnionAndSubtractAgreeWithSetsOfOffsets(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	for range 1000 {
		a, b := randomRanges(random), randomRanges(random)
		if got := a.Union(b); !maps.Equal(offsetsOf(got), offsetsOf(a, b)) {
			t.Fatalf("%v plus %v is not %v", a, b, got)
		}

		want := offsetsOf(a)
		for offset := range offsetsOf(b) {
			delete(want, offset)
		}
		if got := a.Subtract(b); !maps.Equal(offsetsOf(got), want) {
			t.Fatalf("%v minus %v is not %v", a, b, got)
		}
	}
}

func TestPartsHaveEveryOffsetOnceAndOneRangePerPartition(t *testing.T) {
	random := rand.New(rand.NewPCG(2, 2))
	for round := range 2000 {
		all := randomRanges(random)
		split := []func(int) []Ranges{all.Split, all.Slice}[round%2]
		parts := split(1 + random.IntN(12))

		var total int64
		for _, part := range parts {
			total += part.Count()
			if part.Count() == 0 {
				t.Fatalf("%v has an empty part", all)
			}
			for i := 1; i < len(part); i++ {
				if compareLogs(part[i-1], part[i]) >= 0 {
					t.Fatalf("part %v repeats a partition, or is not sorted", part)
				}
			}
		}
		want := offsetsOf(all)
		if !maps.Equal(offsetsOf(parts...), want) || total != int64(len(want)) {
			t.Fatalf("%v was split into %v", all, parts)
		}
	}
}

func TestSplitCutsEqualPiecesAcrossPartitions(t *testing.T) {
	got := Ranges{orders(1, 5, 15), orders(0, 100, 180), orders(2, 0, 10)}.Split(3)
	want := []Ranges{
		{orders(0, 100, 134)},
		{orders(0, 134, 167)},
		{orders(0, 167, 180), orders(1, 5, 15), orders(2, 0, 10)},
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestSliceGivesEachPartAPieceOfEveryPartition(t *testing.T) {
	got := Ranges{orders(1, 5, 15), orders(0, 100, 180), orders(2, 0, 1)}.Slice(3)
	want := []Ranges{
		{orders(0, 100, 127), orders(1, 5, 9), orders(2, 0, 1)},
		{orders(0, 127, 154), orders(1, 9, 12)},
		{orders(0, 154, 180), orders(1, 12, 15)},
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestSliceSharesALongRangeBesideAShortOne(t *testing.T) {
	got := Ranges{orders(0, 0, 30), orders(0, 31, 1031)}.Slice(2)
	want := []Ranges{{orders(0, 0, 30)}, {orders(0, 31, 531)}, {orders(0, 531, 1031)}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestUnevenRemaindersAddOnePart(t *testing.T) {
	rest := Ranges{orders(0, 0, 2500), orders(0, 4500, 5000), orders(0, 7000, 7500), orders(0, 9500, 10_000)}
	if parts := rest.Slice(4); len(parts) != 5 {
		t.Errorf("%v became %v", rest, parts)
	}
}

func TestResumingDoesNotMultiplyEvenParts(t *testing.T) {
	random := rand.New(rand.NewPCG(3, 3))
	rest := Ranges{orders(0, 0, 100_000), orders(1, 0, 70_000)}
	for range 5 {
		parts := rest.Slice(4)
		if len(parts) != 4 {
			t.Fatalf("%v became %d parts", rest, len(parts))
		}
		for _, part := range parts {
			for _, r := range part {
				r.Stop = r.Start + r.Count()*(40+random.Int64N(10))/100
				rest = rest.Subtract(Ranges{r})
			}
		}
	}
}
