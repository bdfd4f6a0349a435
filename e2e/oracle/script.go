package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// script is a sequence of steps, run in order against one side.
type script struct {
	name  string // directory/file without extension; an "each" line appends the version, as in ".v3"
	text  string
	alone bool // no other script may run at the same time
	steps []step
}

type action int

const (
	ask        action = iota // c1: a response is required
	mayPark                  // c1! the response may be parked
	collect                  // c1? the parked response
	disconnect               // c1 close
	pause                    // sleep 1s
)

type step struct {
	line    int
	text    string
	action  action
	conn    string
	request *request
	bind    []binding
	until   *condition
	wait    time.Duration // of sleep, or of "c1? within 9s"
}

func (st *step) verb() string {
	if st.request == nil {
		return ""
	}
	return st.request.name
}

// binding names a field of a response.
type binding struct{ name, path string }

// condition is what "until" waits for: a field that equals, or does not equal, a value.
type condition struct {
	path, value string
	not         bool
}

// readScripts returns the script in a file, or one script per version if it has an "each v 0-9" line.
func readScripts(file string) ([]*script, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	name := filepath.Base(filepath.Dir(file)) + "/" + strings.TrimSuffix(filepath.Base(file), filepath.Ext(file))
	for line := range strings.Lines(string(text)) {
		w := strings.Fields(line)
		if len(w) != 3 || w[0] != "each" {
			continue
		}
		from, to, ok := strings.Cut(w[2], "-")
		first, err1 := strconv.Atoi(from)
		last, err2 := strconv.Atoi(to)
		if !ok || err1 != nil || err2 != nil {
			return nil, fmt.Errorf("%s: %q: want each NAME FROM-TO", file, strings.TrimSpace(line))
		}
		var all []*script
		for v := first; v <= last; v++ {
			one := strings.Replace(string(text), line, "\n", 1)
			one = strings.ReplaceAll(one, "$"+w[1], strconv.Itoa(v))
			s, err := parseScript(fmt.Sprintf("%s.%s%d", name, w[1], v), one)
			if err != nil {
				return nil, err
			}
			all = append(all, s)
		}
		return all, nil
	}
	s, err := parseScript(name, string(text))
	return []*script{s}, err
}

func parseScript(name, text string) (*script, error) {
	s := &script{name: name, text: text}
	lines := strings.Split(text, "\n")
	for i := 0; i < len(lines); i++ {
		line, at := stripComment(lines[i]), i+1
		for i+1 < len(lines) && strings.HasPrefix(lines[i+1], " ") { // an indented line continues the previous one
			i++
			line += " " + stripComment(lines[i])
		}
		if line = strings.TrimSpace(line); line == "" {
			continue
		}
		if line == "alone" {
			s.alone = true
			continue
		}
		st, err := parseStep(line)
		if err != nil {
			return nil, fmt.Errorf("%s:%d: %q: %w", name, at, line, err)
		}
		st.line, st.text = at, strings.Join(strings.Fields(line), " ")
		s.steps = append(s.steps, st)
	}
	return s, nil
}

func stripComment(line string) string {
	if strings.HasPrefix(strings.TrimSpace(line), "#") {
		return ""
	}
	if i := strings.Index(line, " # "); i >= 0 {
		line = line[:i]
	}
	return line
}

func parseStep(line string) (st step, err error) {
	words, err := split(line, ' ')
	if err != nil {
		return st, err
	}
	if words[0] == "sleep" && len(words) == 2 {
		st.action = pause
		st.wait, err = time.ParseDuration(words[1])
		return st, err
	}
	if len(words) == 2 && words[1] == "close" {
		return step{action: disconnect, conn: words[0]}, nil
	}
	head := words[0]
	st.conn = head[:len(head)-1]
	switch head[len(head)-1] {
	case ':':
		st.action = ask
	case '!':
		st.action = mayPark
	case '?':
		st.action = collect
	default:
		return st, fmt.Errorf("want NAME: NAME! NAME? or NAME close")
	}
	words = words[1:]
	if i := slices.Index(words, "until"); i >= 0 {
		cond := strings.Join(words[i+1:], " ")
		path, value, ok := strings.Cut(cond, "=")
		if !ok {
			return st, fmt.Errorf("want until FIELD=VALUE or FIELD!=VALUE")
		}
		st.until = &condition{strings.TrimSuffix(path, "!"), value, strings.HasSuffix(path, "!")}
		words = words[:i]
	}
	if i := slices.Index(words, "->"); i >= 0 {
		for _, b := range words[i+1:] {
			name, path, _ := strings.Cut(b, "=")
			st.bind = append(st.bind, binding{name, path})
		}
		words = words[:i]
	}
	if st.action == collect {
		if len(words) == 2 && words[0] == "within" {
			st.wait, err = time.ParseDuration(words[1])
		} else if len(words) > 0 {
			err = fmt.Errorf("want nothing, or within DURATION, after %s", head)
		}
		return st, err
	}
	st.request, err = parseRequest(words)
	if err == nil {
		for i := range st.bind {
			if st.bind[i].path == "" {
				st.bind[i].path = st.request.verb.bindPath(st.bind[i].name)
			}
		}
	}
	return st, err
}

// split splits at separators that are outside of quotes and brackets; repeated spaces count as one.
func split(s string, sep byte) (parts []string, err error) {
	depth, quoted, start := 0, false, 0
	for i := 0; i < len(s); i++ {
		switch c := s[i]; {
		case c == '"' && (i == 0 || s[i-1] != '\\'):
			quoted = !quoted
		case quoted:
		case c == '(' || c == '[' || c == '{':
			depth++
		case c == ')' || c == ']' || c == '}':
			depth--
		case c == sep && depth == 0:
			if sep != ' ' || i > start {
				parts = append(parts, s[start:i])
			}
			start = i + 1
		}
	}
	if depth != 0 || quoted {
		return nil, fmt.Errorf("unbalanced quotes or brackets")
	}
	if sep != ' ' || start < len(s) {
		parts = append(parts, s[start:])
	}
	return parts, nil
}
