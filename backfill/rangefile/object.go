package rangefile

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// value is a valid JSON value and its place in a file. Unmarshaling into a struct would lose the place, and would
// silently accept a field that is missing, repeated or null.
type value struct {
	// key is the name of the field, if the value is in an object.
	key  string
	raw  json.RawMessage
	file string
	line int
}

// errorf returns an error that starts with the value's place.
func (v value) errorf(format string, args ...any) error {
	return fmt.Errorf("%s:%d: %s", v.file, v.line, fmt.Sprintf(format, args...))
}

// children returns the elements of an array, or the fields of an object.
func (v value) children() (all []value) {
	// The JSON is valid, so decoding cannot fail.
	decoder := json.NewDecoder(bytes.NewReader(v.raw))
	opening, _ := decoder.Token()

	line := v.line
	previousStart := 0
	for decoder.More() {
		child := value{file: v.file}
		if opening == json.Delim('{') {
			key, _ := decoder.Token()
			child.key, _ = key.(string)
		}
		_ = decoder.Decode(&child.raw)

		start := int(decoder.InputOffset()) - len(child.raw)
		line += countLines(v.raw[previousStart:start])
		previousStart = start
		child.line = line
		all = append(all, child)
	}
	return all
}

func countLines(text []byte) int { return bytes.Count(text, []byte("\n")) }

// object reads the fields of a JSON object. After the first error, which is in err, the results are meaningless.
type object struct {
	value
	fields []value
	err    error
}

// newObject returns v as an object. what describes it for the error if v is something else.
func newObject(v value, what string) *object {
	if v.raw[0] != '{' {
		return &object{value: v, err: v.errorf("expected %s in braces, not %.40s", what, v.raw)}
	}
	return &object{value: v, fields: v.children()}
}

// failf records an error at a value, unless there is one already.
func (o *object) failf(at value, format string, args ...any) {
	if o.err == nil {
		o.err = at.errorf(format, args...)
	}
}

// allowOnly fails for any other field, and for a repeated one.
func (o *object) allowOnly(keys ...string) {
	seen := map[string]bool{}
	for _, field := range o.fields {
		if !slices.Contains(keys, field.key) {
			o.failf(field, "unknown field %q (the fields are %s)%s",
				field.key, strings.Join(keys, ", "), phrase.DidYouMean(field.key, keys))
		}
		if seen[field.key] {
			o.failf(field, "%q appears twice; remove one", field.key)
		}
		seen[field.key] = true
	}
}

func (o *object) has(key string) bool {
	return slices.ContainsFunc(o.fields, func(field value) bool { return field.key == key })
}

// field returns a required field.
func (o *object) field(key string) value {
	for _, field := range o.fields {
		if field.key == key {
			return field
		}
	}
	o.failf(o.value, "%q is missing", key)
	return value{raw: []byte("null")}
}

func (o *object) text(key string) (text string) {
	field := o.field(key)
	if field.raw[0] != '"' || json.Unmarshal(field.raw, &text) != nil {
		o.failf(field, "%q must be text in double quotes, not %.40s", key, field.raw)
	}
	return text
}

// number returns a whole number from 0 to limit.
func (o *object) number(key string, limit int64) int64 {
	field := o.field(key)
	n, err := strconv.ParseInt(string(field.raw), 10, 64)
	if err != nil || n < 0 || n > limit {
		o.failf(field, "%q must be a number from 0 to %d, in digits only, not %.40s", key, limit, field.raw)
	}
	return n
}

func (o *object) list(key string) []value {
	field := o.field(key)
	if field.raw[0] != '[' {
		o.failf(field, "%q must be a list in square brackets, not %.40s", key, field.raw)
		return nil
	}
	return field.children()
}
