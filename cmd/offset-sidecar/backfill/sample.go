package backfill

import (
	"context"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/part"
	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/keysearch"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/batch"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// sampleStretches is into how many equal stretches a sample divides the ranges. It reads the start of each.
	sampleStretches = 128
	// sampleTimeout ends a sample early if the brokers are slow.
	sampleTimeout = 10 * time.Second
)

// keySample estimates how the records of some ranges are spread.
type keySample struct {
	records int // that were read

	// These are scaled up to the stretches whose starts were read.
	offsets     int64
	bytes       float64
	byPart      []float64
	byPartition map[group.Partition]float64
}

// sampleKeys samples ranges for a split into so many parts. It leaves out what the brokers do not serve, and fails only
// for a batch at which every worker would fail.
func sampleKeys(ctx context.Context, k *remote.Kafka, ranges rangefile.Ranges, parts int) (*keySample, error) {
	s := &keySample{byPart: make([]float64, parts), byPartition: map[group.Partition]float64{}}
	decoder, err := keysearch.NewDecoder(true)
	if err != nil {
		return s, err
	}

	ctx, cancel := context.WithTimeout(ctx, sampleTimeout)
	defer cancel()

	// In a random order, a sample that ends early is still spread over all ranges.
	stretches := ranges.Split(sampleStretches)
	for _, i := range rand.Perm(len(stretches)) {
		stretch := stretches[i]
		for _, topic := range stretch.Topics() {
			unread := map[int32]rangefile.Range{}
			for _, r := range stretch.OfTopics(topic) {
				unread[r.Partition] = r
			}
			if err := s.read(ctx, k, decoder, topic, unread); err != nil {
				return s, err
			}
		}
	}
	return s, nil
}

// read samples the start of a range in each of a topic's partitions. A response may have space for only some of them.
func (s *keySample) read(
	ctx context.Context, k *remote.Kafka, decoder *batch.Decoder, topic string, unread map[int32]rangefile.Range,
) error {
	for len(unread) > 0 && ctx.Err() == nil {
		starts := map[int32]int64{}
		for partition, r := range unread {
			starts[partition] = r.Start
		}

		for p := range k.FetchTails(ctx, topic, starts, maxTailBytes) {
			isRead, err := s.add(decoder, unread[p.Partition], p)
			if err != nil {
				return err
			}
			if isRead {
				delete(unread, p.Partition)
			}
		}
		if len(unread) == len(starts) {
			break
		}
	}
	return nil
}

// add counts the first records of a range, as if the rest of it were like them. It reports whether p has any batch.
func (s *keySample) add(decoder *batch.Decoder, r rangefile.Range, p *kmsg.FetchResponseTopicPartition) (bool, error) {
	counts := map[int]int{}
	count := func(record batch.Record) bool {
		if r.Start <= record.Offset && record.Offset < r.Stop {
			counts[part.IndexOfKey(record.Key, r.Partition, len(s.byPart))]++
		}
		return false
	}

	next := r.Start
	var bytes float64
	for b := range batch.Split(p) {
		if next >= r.Stop || (b.First >= r.Stop && !b.IsLegacy) {
			next = r.Stop
			break
		}
		if !b.IsMarker && !b.IsAborted {
			if _, err := decoder.Select(b, count); err != nil {
				return false, part.Unsplittable(r, b, err)
			}
		}
		next = min(b.Last+1, r.Stop)
		shareInRange := float64(next-max(b.First, r.Start)) / float64(b.Last+1-b.First)
		bytes += shareInRange * float64(len(b.Bytes()))
	}
	if next <= r.Start {
		return false, nil
	}

	scale := float64(r.Count()) / float64(next-r.Start)
	s.offsets += r.Count()
	s.bytes += scale * bytes
	for index, n := range counts {
		s.records += n
		s.byPart[index] += scale * float64(n)
		s.byPartition[group.Partition{Topic: r.Topic, Index: r.Partition}] += scale * float64(n)
	}
	return true, nil
}

// megabytesOf returns the size of so many offsets at the brokers, rounded up. The sample must have records.
func (s *keySample) megabytesOf(offsets int64) int64 {
	return int64(math.Ceil(s.bytes / float64(s.offsets) * float64(offsets) / 1e6))
}

// busiestPart returns the largest share of the records that one part has. The sample must have records.
func (s *keySample) busiestPart() float64 { return largestShare(s.byPart) }

// largestPartition is like busiestPart for the partitions.
func (s *keySample) largestPartition() float64 {
	return largestShare(slices.Collect(maps.Values(s.byPartition)))
}

func largestShare(counts []float64) float64 {
	var total float64
	for _, count := range counts {
		total += count
	}
	return slices.Max(counts) / total
}
