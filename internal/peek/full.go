package peek

import (
	"encoding/base64"
	"time"
)

// FullRecord is a whole record, for JSON. Keys and values are null, text, or base64 if their encoding says so.
type FullRecord struct {
	Offset int64     `json:"offset"`        // the record's offset
	Time   time.Time `json:"time,omitzero"` // its timestamp, unless that is invalid
	Size   int       `json:"size"`          // uncompressed bytes of the key, headers and value
	// Aborted or open, if only read_uncommitted consumers receive it.
	Transaction string  `json:"transaction,omitempty"`
	Key         *string `json:"key"`                    // its key
	KeyEncoding string  `json:"key_encoding,omitempty"` // base64, unless the key is text
	// The id in a schema registry that the key starts with.
	KeySchemaID   uint32       `json:"key_schema_id,omitempty"`
	Headers       []fullHeader `json:"headers"`                  // its headers
	Value         *string      `json:"value"`                    // its value
	ValueEncoding string       `json:"value_encoding,omitempty"` // base64, unless the value is text
	// The id in a schema registry that the value starts with.
	ValueSchemaID uint32 `json:"value_schema_id,omitempty"`
}

type fullHeader struct {
	Key           string  `json:"key"`                      // the header's name
	Value         *string `json:"value"`                    // its value
	ValueEncoding string  `json:"value_encoding,omitempty"` // base64, unless the value is text
}

// Full returns the whole record. It requires Query.KeepRaw.
func (r *Record) Full() FullRecord {
	full := FullRecord{
		Offset: r.Offset, Time: r.Time, Size: r.Size, Transaction: r.Transaction, Headers: []fullHeader{},
		KeySchemaID: schemaID(r.Raw.Key), ValueSchemaID: schemaID(r.Raw.Value),
	}
	full.Key, full.KeyEncoding = encode(r.Raw.Key)
	full.Value, full.ValueEncoding = encode(r.Raw.Value)
	for _, h := range r.Raw.Headers {
		value, encoding := encode(h.Value)
		full.Headers = append(full.Headers, fullHeader{h.Key, value, encoding})
	}
	return full
}

func encode(data []byte) (text *string, encoding string) {
	switch {
	case data == nil:
		return nil, ""
	case isText(data):
		return new(string(data)), ""
	}
	return new(base64.StdEncoding.EncodeToString(data)), "base64"
}
