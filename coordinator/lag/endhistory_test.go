package lag

import (
	"math"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/lag/diagnosis"
)

var noon = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)

// after returns the time that many seconds after noon.
func after(seconds int) time.Time { return noon.Add(time.Duration(seconds) * time.Second) }

func TestRecordAgeIsInterpolated(t *testing.T) {
	var h endHistory
	for _, m := range []struct {
		second int
		end    int64
	}{{0, 100}, {10, 200}, {20, 200}, {30, 200}, {40, 300}} {
		h.add(after(m.second), m.end)
	}
	for _, want := range []struct {
		offset int64
		behind time.Duration
	}{
		{50, 60 * time.Second},  // written before noon: at least a minute old
		{100, 60 * time.Second}, // the first record after noon
		{150, 55 * time.Second},
		{200, 30 * time.Second}, // nothing was written from 12:00:10 to 12:00:30
		{250, 25 * time.Second},
		{300, 0}, // not written yet
		{999, 0},
	} {
		if got := h.Age(want.offset, diagnosis.TimeOf(after(60))); got != want.behind {
			t.Errorf("record %d: %v ago, not %v", want.offset, got, want.behind)
		}
	}
	if got := endHistory(nil).Age(5, diagnosis.TimeOf(noon)); got != 0 {
		t.Errorf("without a history: %v", got)
	}
}

func TestHistoryIsBoundedAndGoesFarBack(t *testing.T) {
	var h endHistory
	const day = 24 * 360 // samples, 10s apart
	for i := range day {
		h.add(after(10*i), int64(1000*i))
	}
	if len(h) > maxEndSamples {
		t.Errorf("%d marks", len(h))
	}
	for _, ago := range []int{1, 10, 100, 1000, day - 2} {
		want := time.Duration(10*ago) * time.Second
		if got := h.Age(int64(1000*(day-1-ago)), diagnosis.TimeOf(after(10*(day-1)))); got != want {
			t.Errorf("a record written %v ago is taken for one of %v", want, got)
		}
	}
	h.trimBefore(1000 * (day - 3))
	if len(h) > 4 || h.Age(1000*(day-2), diagnosis.TimeOf(after(10*(day-1)))) != 10*time.Second {
		t.Errorf("after the log was trimmed: %v", h)
	}
}

func TestRecordAgeSurvivesChangesInTraffic(t *testing.T) {
	const hour, day = 360, 24 * 360 // samples, 10s apart
	for name, test := range map[string]struct {
		written func(sample int) int64
		samples int
		ages    []int
	}{
		"a burst after an idle day": {
			func(i int) int64 { return map[bool]int64{true: 1000}[i >= day] },
			day + hour/2, []int{1, 6, 60, 120, 170},
		},
		"busy days and quiet nights": {
			func(i int) int64 { return map[bool]int64{true: 1000, false: 10}[i%day >= day/2] + int64(i*i%7) },
			3*day + 2*hour, []int{1, 6, 60, hour, 3 * hour, 12 * hour, 20 * hour, 2 * day},
		},
		"a daily wave": {
			func(i int) int64 { return int64(1000+900*math.Sin(2*math.Pi*float64(i)/day)) + int64(i*i%101) },
			7 * day, []int{1, 6, 60, hour, 3 * hour, 12 * hour, day, 3 * day},
		},
	} {
		var h endHistory
		ends := make([]int64, test.samples+1)
		for i := 1; i <= test.samples; i++ {
			ends[i] = ends[i-1] + test.written(i)
			h.add(after(10*i), ends[i])
		}
		if len(h) > maxEndSamples {
			t.Errorf("%s: %d samples", name, len(h))
		}
		for _, ago := range test.ages {
			want := time.Duration(10*ago) * time.Second
			if got := h.Age(ends[test.samples-ago], diagnosis.TimeOf(after(10*test.samples))); (got - want).Abs() > want/10 {
				t.Errorf("%s: a record written %v ago is dated %v ago", name, want, got)
			}
		}
	}
}

func TestHistoryResetsWhenTopicIsRecreated(t *testing.T) {
	var h endHistory
	h.add(after(0), 1000)
	h.add(after(10), 2000)
	h.add(after(20), 5)
	h.add(after(30), 15)
	if got := h.Age(10, diagnosis.TimeOf(after(40))); got != 15*time.Second {
		t.Errorf("%v: %v", h, got)
	}
}
