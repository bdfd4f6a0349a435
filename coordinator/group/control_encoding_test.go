package group

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"
	"time"
)

// randomSeeks returns new seeks with offsets and topic ids that compress as badly as real ones.
func randomSeeks(random *rand.Rand, topics, partitions int) (seeks []Seek) {
	for topic := range topics {
		id := make([]byte, 16)
		for i := range id {
			id[i] = byte(random.Uint32())
		}
		for partition := range int32(partitions) {
			seeks = append(seeks, Seek{
				Target:  Target{Topic: fmt.Sprint("payments.events.tenant-", topic), Partition: partition, Offset: random.Int64N(1e11)},
				TopicID: id, Command: "ZL7BVQ5GQXJ3YH2N4W6KDM5TRA", From: random.Int64N(1e11), Phase: Withheld, Since: 1.8e12,
			})
		}
	}
	return seeks
}

func TestLargeSeekFitsItsRecordUntilItsEnd(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for _, size := range []struct{ topics, partitions int }{{1, 15_000}, {1400, 10}, {8000, 1}} {
		seeks := randomSeeks(random, size.topics, size.partitions)
		if problem := checkSize(seeks); problem != nil {
			t.Fatalf("%+v: %v", size, problem)
		}

		for i := range seeks {
			seek := &seeks[i]
			seek.Phase = []SeekPhase{Written, Fetched, Committed, Ignored}[random.IntN(4)]
			seek.Start = []Start{UnseenStart, AtTarget, Elsewhere}[random.IntN(3)]
			seek.Since += random.Int64N(time.Hour.Milliseconds())
			seek.Reader = uint32(random.IntN(2000)) * 2_000_003
			seek.Deferred = random.Int64N(1e11)
		}
		value := encodeRecord(Control{Seeks: seeks})
		if len(value) > maxDeflatedSeekBytes {
			t.Errorf("%+v: the seeks have grown to %d bytes, want at most %d", size, len(value), maxDeflatedSeekBytes)
		}
		if !reflect.DeepEqual(decodeControl(value).Seeks, seeks) {
			t.Errorf("%+v: the record has other seeks", size)
		}
	}
}

func TestSeekIsRefusedUnlessItsRecordFits(t *testing.T) {
	seeks := randomSeeks(rand.New(rand.NewPCG(1, 2)), 20, 1000)
	for partitions, want := range map[int]string{2000: "<nil>", 3000: "<nil>", 20_000: "too many"} {
		if got := fmt.Sprint(checkSize(seeks[:partitions])); !strings.Contains(got, want) {
			t.Errorf("%d partitions: got %s, want %s", partitions, got, want)
		}
	}
}
