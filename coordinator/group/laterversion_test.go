package group

import "testing"

func TestSpansOfALaterVersionMakeTheReleasesIncomplete(t *testing.T) {
	w := newReleaseWorld(t)
	expectComplete := func(want ...bool) {
		t.Helper()
		releases, _ := w.state.SnapshotReleases("g").Decode()
		for i, r := range releases {
			if r.Complete != want[i] {
				t.Errorf("release %s is complete: %v", r.Name, r.Complete)
			}
		}
	}
	w.run("v1", 10, 20)
	w.failOver()
	expectComplete(true)

	w.state.Apply(Record{Key: blockRecordKey(keySpans, "g", Partition{Topic: "t"}), Value: []byte{0, 99, 1, 2, 3}})
	w.failOver()
	expectComplete(false)

	// The next release replaces the record, which must not hide that the first one's spans are gone.
	w.run("v2", 30)
	w.failOver()
	expectComplete(false, true)
}
