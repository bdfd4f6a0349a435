package rig

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
)

// OffsetMonitor records a group's committed offsets over time.
type OffsetMonitor struct {
	where   string
	mu      sync.Mutex
	samples [Partitions][]offsetSample
}

type offsetSample struct {
	asked  time.Time
	offset int64
}

func (m *OffsetMonitor) poll(ctx context.Context, adm *kadm.Client, group string) {
	asked := time.Now()
	offsets, _ := adm.FetchOffsets(ctx, group) // it fails while the sidecars are down
	m.mu.Lock()
	defer m.mu.Unlock()
	for p, o := range offsets[group] {
		if o.Err == nil {
			m.samples[p] = append(m.samples[p], offsetSample{asked, o.At})
		}
	}
}

func (m *OffsetMonitor) since(p int, since time.Time) []offsetSample {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(m.samples[p]), func(s offsetSample) bool { return s.asked.Before(since) })
}

// WaitWithin waits for a sample, taken since the given time, in which the partition's offset is between low and high.
// It checks that all later samples are in that range too, and returns the latest offset.
func (m *OffsetMonitor) WaitWithin(t *testing.T, p int, since time.Time, low, high int64) int64 {
	t.Helper()
	var samples []offsetSample
	within := func(s offsetSample) bool { return low <= s.offset && s.offset <= high }
	wait.NoError(t, func() error {
		if samples = m.since(p, since); !slices.ContainsFunc(samples, within) {
			return fmt.Errorf("the offset of partition %d %s is not between %d and %d", p, m.where, low, high)
		}
		return nil
	})
	for _, s := range samples[slices.IndexFunc(samples, within):] {
		if !within(s) {
			t.Fatalf("the offset of partition %d %s was between %d and %d, and then %d at %s",
				p, m.where, low, high, s.offset, Clock(s.asked))
		}
	}
	return samples[len(samples)-1].offset
}

// jumps formats the samples in which the offset decreased or grew by more than 100, and the latest sample.
func (m *OffsetMonitor) jumps(p int) string {
	text, samples := "committed "+m.where+":", m.since(p, time.Time{})
	for i, s := range samples {
		before := samples[max(0, i-1)].offset
		if s.offset < before || s.offset > before+100 || i == len(samples)-1 {
			text += fmt.Sprintf(" %d to %d at %s;", before, s.offset, Clock(s.asked))
		}
	}
	return text
}
