package main

import (
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// recordings holds Kafka's responses to the written scripts, by script name.
//
// On disk there is one file per script directory. A line "== NAME" starts a script. Each step follows as "LINE: TEXT",
// and then its response fields as indented "PATH = VALUE" lines.
type recordings map[string][]outcome

func readRecordings(dir string) (recordings, error) {
	files, err := filepath.Glob(filepath.Join(dir, "*.txt"))
	if err != nil {
		return nil, err
	}
	all := recordings{}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		if err := all.parse(string(text)); err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
	}
	return all, nil
}

func (r recordings) parse(text string) error {
	var name string
	for line := range strings.Lines(text) {
		line = strings.TrimSuffix(line, "\n")
		if next, ok := strings.CutPrefix(line, "== "); ok {
			name = next
			continue
		}
		if rest, ok := strings.CutPrefix(line, "    "); ok && len(r[name]) > 0 {
			fieldPath, value, _ := strings.Cut(rest, " = ")
			last := &r[name][len(r[name])-1]
			last.fields = append(last.fields, field{fieldPath, value})
			continue
		}
		number, step, _ := strings.Cut(line, ": ")
		n, err := strconv.Atoi(number)
		if err != nil {
			return fmt.Errorf("%q is not a step", line)
		}
		r[name] = append(r[name], outcome{line: n, text: step})
	}
	return nil
}

func (r recordings) write(dir string) error {
	files := map[string][]byte{}
	for _, name := range slices.Sorted(maps.Keys(r)) {
		file := filepath.Join(dir, path.Dir(name)+".txt")
		text := fmt.Appendf(files[file], "== %s\n", name)
		for _, o := range r[name] {
			text = fmt.Appendf(text, "%d: %s\n", o.line, o.text)
			for _, f := range o.fields {
				text = fmt.Appendf(text, "    %s = %s\n", f.path, f.value)
			}
		}
		files[file] = text
	}
	for file, text := range files {
		if err := os.WriteFile(file, text, 0o644); err != nil {
			return err
		}
	}
	return nil
}

// of returns the recorded outcomes of a script. It fails if the steps have changed since they were recorded.
func (r recordings) of(s *script) ([]outcome, error) {
	outcomes := slices.Clone(r[s.name])
	for i, st := range s.steps {
		if i >= len(outcomes) || outcomes[i].text != st.text {
			return nil, fmt.Errorf("line %d has no recorded response; run 'go run ./e2e/oracle -record -run %s'", st.line, s.name)
		}
		outcomes[i].line, outcomes[i].verb = st.line, st.verb()
	}
	return outcomes, nil
}
