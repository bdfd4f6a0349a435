package peek

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
	"unicode/utf8"

	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kgo"
)

// Limits of a Record's strings, in characters before escaping, and of its headers.
const (
	keyWidth       = 40
	valueWidth     = 100
	longValueWidth = 10_000
	headersWidth   = 60 // in a table
	maxHeaders     = 20
)

// Record describes a record in short strings that are safe to print.
type Record struct {
	Offset      int64     `json:"offset"`
	Time        time.Time `json:"time,omitzero"`
	Size        int       `json:"size"` // uncompressed bytes of the key, headers and value
	Key         string    `json:"key"`
	Headers     []Header  `json:"headers"`
	Value       string    `json:"value"`
	Transaction string    `json:"transaction,omitempty"` // Aborted, Open, or "" if every consumer receives it

	Shortened bool   `json:"shortened,omitempty"`  // some of the key, headers or value is left out
	LongValue string `json:"long_value,omitempty"` // more of a shortened value; requires Query.LongValues

	Raw *kgo.Record `json:"-"`
}

// Header is a record header.
type Header struct {
	Key   string `json:"key"`
	Value string `json:"value"`
}

func summarize(raw *kgo.Record) Record {
	r := Record{
		Offset: raw.Offset, Size: len(raw.Key) + len(raw.Value), Headers: []Header{},
		Key: display(raw.Key, keyWidth), Value: display(raw.Value, valueWidth),
	}
	if raw.Timestamp.UnixMilli() >= 0 && raw.Timestamp.Year() <= 9999 { // JSON rejects later years
		r.Time = raw.Timestamp
	}
	for i, h := range raw.Headers {
		r.Size += len(h.Key) + len(h.Value)
		if i < maxHeaders {
			r.Headers = append(r.Headers, Header{display([]byte(h.Key), keyWidth), display(h.Value, keyWidth)})
		}
	}

	isHeaderCut := func(h Header) bool { return isCut(h.Key) || isCut(h.Value) }
	r.Shortened = isCut(r.Key) || isCut(r.Value) || len(raw.Headers) > maxHeaders ||
		slices.ContainsFunc(r.Headers, isHeaderCut)
	return r
}

// isCut reports whether a result of display may leave something out.
func isCut(shown string) bool { return strings.HasSuffix(shown, "…") }

// display returns the start of data, as escaped text or as hex. It judges only the part that it shows.
func display(data []byte, width int) string {
	if id := schemaID(data); id != 0 {
		return fmt.Sprintf("schema %d: %s", id, textOrHex(data[schemaPrefixBytes:], width))
	}
	return textOrHex(data, width)
}

func textOrHex(data []byte, width int) string {
	start, more := cut(data, width)
	switch {
	case data == nil:
		return "(null)"
	case len(data) == 0:
		return "(empty)"
	case isMostlyText(start):
		return phrase.Escape(string(start)) + more
	case len(data) > width/2:
		return fmt.Sprintf("0x%x…", data[:width/2])
	}
	return fmt.Sprintf("0x%x", data)
}

// cut returns the first width characters of data, and an ellipsis if there are more.
func cut(data []byte, width int) (start []byte, more string) {
	n := 0
	for range width {
		_, size := utf8.DecodeRune(data[n:])
		n += size
	}
	if n < len(data) {
		more = "…"
	}
	return data[:n], more
}

// isText reports whether data is UTF-8 without the control characters that suggest a binary format.
func isText(data []byte) bool { return utf8.Valid(data) && !bytes.ContainsFunc(data, isBinary) }

func isBinary(r rune) bool { return r < ' ' && !strings.ContainsRune("\t\n\r\x1b", r) }

// isMostlyText is like isText, but allows a third of such characters. A short value that starts with a zero is a number.
func isMostlyText(data []byte) bool {
	controls := 0
	for _, b := range data {
		if isBinary(rune(b)) {
			controls++
		}
	}
	isNumber := len(data) <= 8 && bytes.HasPrefix(data, []byte{0})
	return utf8.Valid(data) && 3*controls <= utf8.RuneCount(data) && !isNumber
}

// schemaPrefixBytes is the length of Confluent's framing: a zero byte and a schema id.
const schemaPrefixBytes = 5

// schemaID returns the schema id if data appears to have Confluent's framing, or else 0.
func schemaID(data []byte) uint32 {
	if len(data) <= schemaPrefixBytes || data[0] != 0 || data[1] != 0 { // registries do not reach id 2^24
		return 0
	}

	// A long starts with zeros too, as does a pair of numbers.
	mayBeLong := len(data) == 8
	mayBePair := (len(data) == 12 || len(data) == 16) && !isMostlyText(data[schemaPrefixBytes:])
	if mayBeLong || mayBePair {
		return 0
	}
	return binary.BigEndian.Uint32(data[1:])
}

// WriteTable writes records as a table.
func WriteTable(w io.Writer, records []Record) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "OFFSET\tTIME\tSIZE\tKEY\tHEADERS\tVALUE")
	for _, r := range records {
		offset, at := fmt.Sprint(r.Offset), "-"
		if r.Transaction != "" {
			offset += " (" + r.Transaction + ")"
		}
		if !r.Time.IsZero() {
			at = phrase.ExactTime(r.Time)
		}
		var pairs []string
		for _, h := range r.Headers {
			pairs = append(pairs, h.Key+"="+h.Value)
		}
		headers, more := cut([]byte(cmp.Or(strings.Join(pairs, ","), "-")), headersWidth)
		fmt.Fprintf(t, "%s\t%s\t%d\t%s\t%s%s\t%s\n", offset, at, r.Size, r.Key, headers, more, r.Value)
	}
	return t.Flush()
}
