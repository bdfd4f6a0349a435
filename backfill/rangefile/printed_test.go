package rangefile

import (
	"slices"
	"strings"
	"testing"
)

func TestLastCopyOfARunReplacesOnlyItsOwnFirstCopy(t *testing.T) {
	last := func(note string, start, stop int64) string {
		return string(File{Group: "g", Note: note, Ranges: Ranges{{Topic: "t", Start: start, Stop: stop}}}.Encode())
	}
	first := func(note string, start, stop int64) string {
		return PrintedPrefix + strings.ReplaceAll(last(note, start, stop), "\n", "") + "\n"
	}

	for name, c := range map[string]struct {
		output    string
		wantStart int64
	}{
		"one run":               {first("a", 2, 10) + last("a", 7, 10), 7},
		"a lost container":      {first("a", 2, 8) + first("b", 5, 10) + last("b", 7, 10), 2},
		"stderr was left out":   {first("a", 2, 8) + last("b", 7, 10), 2},
		"a file without a note": {first("", 2, 8) + last("", 7, 10), 2},
	} {
		file, err := parsePrinted("log", []byte(c.output))
		if want := (Ranges{{Topic: "t", Start: c.wantStart, Stop: 10}}); err != nil || !slices.Equal(file.Ranges, want) {
			t.Errorf("%s: got %v, %v; want %v", name, file.Ranges, err, want)
		}
	}
}
