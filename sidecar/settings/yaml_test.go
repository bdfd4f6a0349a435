package settings

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func readSetting(t *testing.T, line string) (value string, err error) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "sidecar.yaml")
	if err := os.WriteFile(path, []byte("cluster: a\n"+line+"\nzone: b\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	source, err := FileSource(path, "run")
	if err != nil {
		return "", err
	}
	key, _, _ := strings.Cut(line, ":")
	value, _ = source.Get(&Setting{Name: key})
	return value, nil
}

func TestValueThatYAMLTakesForSyntaxIsRejectedAndNotShown(t *testing.T) {
	for _, line := range []string{
		"join-token: !hush", "join-token: !!hush", "join-token: !hush hush", "join-token: !<hush>", "join-token: !",
		"join-token: &hush", "join-token: #hush", "join-token: {hush}", "join-token: [hush]",
		"join: !hush [a]", "join: [a, !hush b]",
	} {
		_, err := readSetting(t, line)
		if err == nil {
			t.Errorf("%s: accepted", line)
			continue
		}
		key, _, _ := strings.Cut(line, ":")
		_, text, found := strings.Cut(err.Error(), `sidecar.yaml: line 2: "`+key+`": `)
		if !found || !strings.Contains(text, "in quotes") || strings.Contains(text, "hush") {
			t.Errorf("%s: %v", line, err)
		}
	}
}

func TestQuotedValuesAndStandardTagsAreAccepted(t *testing.T) {
	for line, want := range map[string]string{
		`join-token: "!a"`: "!a", `join-token: '#a'`: "#a", `join-token: a!#&`: "a!#&", `join-token: ""`: "",
		`join-token: !!str 12`: "12", `join-token: 2026-01-02`: "2026-01-02", `max-voters: !!int 3`: "3",
		`join: !!seq [a, b]`: "a,b",
	} {
		if got, err := readSetting(t, line); got != want || err != nil {
			t.Errorf("%s: got %q, %v", line, got, err)
		}
	}
}
