package wire

import (
	"crypto/rand"
	"encoding/binary"
	"reflect"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// kmsg's AppendTo returns nil if a string exceeds maxString. The sidecars' commands, results and reports can be longer,
// and the length prefixes of flexible versions allow that. [DecodeRequest] rejects any other long string.

// message is a request or a response.
type message interface {
	IsFlexible() bool
	AppendTo([]byte) []byte
}

// Unlimited returns req in a form whose AppendTo accepts long strings outside tagged fields. If the version is not
// flexible, it still returns nil for them.
func Unlimited(req kmsg.Request) kmsg.Request { return unlimited{req} }

type unlimited struct{ kmsg.Request }

func (u unlimited) AppendTo(dst []byte) []byte {
	if encoded := u.Request.AppendTo(dst); encoded != nil || !u.IsFlexible() {
		return encoded
	}
	return appendWhole(dst, u.Request)
}

// appendResponseBody encodes resp. If its version is not flexible, long strings are cut: an error message can quote a
// name that is itself as long as a string may be.
func appendResponseBody(dst []byte, resp kmsg.Response) []byte {
	if encoded := resp.AppendTo(dst); encoded != nil {
		return encoded
	}
	if resp.IsFlexible() {
		return appendWhole(dst, resp)
	}
	cut := func(s string) string { return strings.ToValidUTF8(s[:maxString], "") }
	return replaceLongStrings(resp, cut).AppendTo(dst)
}

// appendWhole lets kmsg encode a flexible message with a random token for each long string, and then puts the strings
// back. They must not be in tagged fields, which have a size of their own.
func appendWhole(dst []byte, m message) []byte {
	var pairs []string
	short := replaceLongStrings(m, func(s string) string {
		token := rand.Text()
		pairs = append(pairs, compactString(token), compactString(s))
		return token
	})
	return append(dst, strings.NewReplacer(pairs...).Replace(string(short.AppendTo(nil)))...)
}

func compactString(s string) string { return string(binary.AppendUvarint(nil, uint64(len(s))+1)) + s }

// replaceLongStrings returns a copy of m, because other goroutines may read the original.
func replaceLongStrings(m message, replace func(string) string) message {
	var visit func(v reflect.Value)
	visit = func(v reflect.Value) {
		switch kind := v.Kind(); {
		case !v.CanSet(): // unknown tags
		case kind == reflect.String && v.Len() > maxString:
			v.SetString(replace(v.String()))
		case kind == reflect.Pointer && !v.IsNil():
			clone := reflect.New(v.Type().Elem())
			clone.Elem().Set(v.Elem())
			v.Set(clone)
			visit(clone.Elem())
		case kind == reflect.Slice && v.Len() > 0:
			v.Set(reflect.AppendSlice(reflect.Zero(v.Type()), v))
			for i := range v.Len() {
				visit(v.Index(i))
			}
		case kind == reflect.Struct:
			for i := range v.NumField() {
				visit(v.Field(i))
			}
		}
	}
	root := reflect.New(reflect.TypeOf(m)).Elem()
	root.Set(reflect.ValueOf(m))
	visit(root)
	return root.Interface().(message)
}
