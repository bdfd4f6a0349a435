package main

import (
	"reflect"
	"testing"
)

func TestEveryWrittenScriptHasRecordedResponses(t *testing.T) {
	scripts, err := writtenScripts(".", "*/*")
	if err != nil {
		t.Fatal(err)
	}
	recorded, err := readRecordings("recorded")
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range scripts {
		if _, err := recorded.of(s); err != nil {
			t.Errorf("%s: %v", s.name, err)
		}
		delete(recorded, s.name)
	}
	for name := range recorded {
		t.Errorf("%s is recorded but has no script", name)
	}
}

func TestRecordingsRoundTrip(t *testing.T) {
	want, err := readRecordings("recorded")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := want.write(dir); err != nil {
		t.Fatal(err)
	}
	if got, err := readRecordings(dir); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("recordings changed after writing and reading them (%v)", err)
	}
}
