package group

import (
	"bytes"
	"encoding/json"

	"github.com/klauspost/compress/flate"
	"github.com/twmb/franz-go/pkg/kbin"
)

// A version starts the values of the control and events records.
const (
	plainJSON    int16 = 1
	deflatedJSON int16 = 2
)

// maxPlainBytes leaves space in a record for its key.
const maxPlainBytes = maxRecordBytes - maxStringBytes - 16

// encodeRecord returns the value of a control or events record, which is compressed only if it would not fit otherwise.
// So a seek is one record however many partitions it has, and no failover can keep half of it.
func encodeRecord(v any) []byte {
	value := encodeJSON(v)
	if len(value) > maxPlainBytes {
		return deflate(value)
	}
	return value
}

// encodeJSON returns such a value without compression.
func encodeJSON(v any) []byte {
	// Marshal fails only for a year beyond 9999, which was rejected when the command was decoded.
	text, _ := json.Marshal(v)
	return append([]byte{0, byte(plainJSON)}, text...)
}

// deflate compresses a result of encodeJSON.
func deflate(value []byte) []byte {
	// With a valid level and a buffer, none of these calls can fail.
	out := bytes.NewBuffer([]byte{0, byte(deflatedJSON)})
	w, _ := flate.NewWriter(out, flate.DefaultCompression)
	_, _ = w.Write(value[2:])
	_ = w.Close()
	return out.Bytes()
}

// decodeJSON is the inverse of encodeRecord. It leaves v empty if the value is missing or from a newer version.
func decodeJSON(value []byte, v any) {
	r := kbin.Reader{Src: value}
	switch r.Int16() {
	case plainJSON:
		_ = json.Unmarshal(r.Src, v)
	case deflatedJSON:
		_ = json.NewDecoder(flate.NewReader(bytes.NewReader(r.Src))).Decode(v)
	}
}
