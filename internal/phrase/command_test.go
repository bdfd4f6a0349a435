package phrase

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestShellReadsACommandAsItsArguments(t *testing.T) {
	bash, err := exec.LookPath("bash")
	if err != nil {
		t.Skip(err)
	}
	words := []string{"--to", "<OFFSET>", "", "two words", "it's", "$HOME", "*", "~", "=ls", "a\nb", "größe", "\xff'\\"}
	line := Command{Args: []string{"printf", `%s\0`}}.With(words...).ForGroups("-dash").String()

	out, err := exec.Command(bash, "-c", line).Output()
	got := strings.Split(strings.TrimSuffix(string(out), "\x00"), "\x00")
	if want := append(words, "--", "-dash"); err != nil || !slices.Equal(got, want) {
		t.Errorf("%s printed %q (%v), want %q", line, got, err, want)
	}
}

func TestPlaceholdersAreMarkedAndExplained(t *testing.T) {
	partition := NewPlaceholder("PARTITION", "its partition")
	seek := NewCommand("groups", "seek").With("--topic", "orders:"+partition.Name).Explaining(partition).
		WithPlaceholder("--to", NewPlaceholder("OFFSET", "the next offset")).ForGroups("g")

	const want = `'offset-sidecar groups seek --topic 'orders:<PARTITION>' --to '<OFFSET>' g' ` +
		`(replace <PARTITION> with its partition, and <OFFSET> with the next offset)`
	if got := seek.Inline(); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if _, err := ParseTime("<OFFSET>", time.Now()); err == nil || !strings.Contains(err.Error(), "placeholder") {
		t.Errorf("a pasted placeholder gets %v, want an error that calls it one", err)
	}
}

func TestCommandsFromOneStartShareNothing(t *testing.T) {
	start := NewCommand("groups", "seek").With("--live")
	first, second := start.ForGroups("a"), start.ForGroups("b")
	if first.String() != "offset-sidecar groups seek --live a" || second.String() != "offset-sidecar groups seek --live b" {
		t.Errorf("got %s and %s", first, second)
	}
}
