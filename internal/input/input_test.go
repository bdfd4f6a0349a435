package input

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

type endless struct{ read int }

func (e *endless) Read(b []byte) (int, error) {
	e.read += len(b)
	return len(b), nil
}

func TestInputIsReadWholeOrRefused(t *testing.T) {
	limit := Limit{1, "tests", "shorten it"}
	const want = "more than 1 MiB, which is the limit for tests; shorten it"

	path := filepath.Join(t.TempDir(), "input")
	if err := os.WriteFile(path, make([]byte, 1<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	if content, err := limit.ReadFile(path); len(content) != 1<<20 || err != nil {
		t.Errorf("at the limit: got %d bytes, %v", len(content), err)
	}

	if err := os.Truncate(path, 1<<20+1); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{path, "/dev/zero"} {
		if content, err := limit.ReadFile(path); content != nil || fmt.Sprint(err) != "read "+path+": "+want {
			t.Errorf("%s: got %d bytes, %v", path, len(content), err)
		}
	}

	stream := new(endless)
	if _, err := limit.Read(stream); fmt.Sprint(err) != want || stream.read > 1<<20+1 {
		t.Errorf("an endless stream: got %v after %d bytes", err, stream.read)
	}
}

func TestManualStatesEachLimit(t *testing.T) {
	manual, err := os.ReadFile("../../docs/reference/limits.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, l := range []Limit{Settings, Manifests, Offsets, Ranges, Request, AdminResponse, TokenResponse} {
		isStated := false
		for row := range strings.Lines(strings.ToLower(string(manual))) {
			isStated = isStated || strings.HasPrefix(row, "| "+strings.ToLower(l.Kind)) && strings.Contains(row, fmt.Sprintf("| %d mib", l.MiB))
		}
		if !isStated {
			t.Errorf("the manual has no row for %s with %d MiB", l.Kind, l.MiB)
		}
	}
}

func TestTextIsUTF8OrHasAByteOrderMark(t *testing.T) {
	for content, want := range map[string]string{
		"a\nü":                        "a\nü",
		"\ufeffa\nü":                  "a\nü",
		"\xff\xfea\x00\n\x00\xfc\x00": "a\nü",
		"\xfe\xff\x00a\x00\n\x00\xfc": "a\nü",
		"a\n\xfc":                     NotTextError(2).Error(),
		"a\x00\n\x00":                 NotTextError(1).Error(),
	} {
		got := Decode([]byte(content))
		if err := CheckText(got); err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("%q: got %q, want %q", content, got, want)
		}
	}
}
