package part

import (
	"fmt"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/batch"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// A split by offset can deliver an old record after a newer one with the same key. So it delivers no record with a key,
// unless the operator accepts any order.

// KeyedError means that a partition has a record with a key, or may have one.
type KeyedError struct {
	Partition group.Partition
	Offset    int64
	Unread    error // why the records at Offset cannot be read; nil if the one there has a key
}

func (e *KeyedError) Error() string {
	name := phrase.Partition(e.Partition.Topic, e.Partition.Index)
	if e.Unread != nil {
		return fmt.Sprintf("cannot tell whether the records of %s have keys, because offset %d cannot be read (%v)",
			name, e.Offset, e.Unread)
	}
	return fmt.Sprintf("%s has records with keys, as at offset %d", name, e.Offset)
}

// Failure returns the refusal of a split by offset.
func (e *KeyedError) Failure() *Failure {
	return Failuref(Keyed, "%v. A split by offset can process an old record after a newer one with the same key, which "+
		"leaves a stale value. To keep each key in order, add --by-key and keep the range file, or rewind the group "+
		"with 'groups undo'. If the order of a key's records does not matter, add --any-order", e)
}

// FindKey returns nil if a consumer gets no record with a key from a batch, at the offsets from first up to stop.
func FindKey(decoder *batch.Decoder, partition group.Partition, b batch.Batch, first, stop int64) *KeyedError {
	if b.IsMarker || b.IsAborted {
		return nil
	}
	offset, found, err := decoder.FirstKeyed(b, first, stop)
	switch {
	case found:
		return &KeyedError{Partition: partition, Offset: offset}
	case err != nil:
		return &KeyedError{Partition: partition, Offset: first, Unread: err}
	}
	return nil
}

// refuseKeys fails a part by offset if the application would get a record with a key from a batch.
func (m *Machine) refuseKeys(c *cursor, b batch.Batch, first int64) {
	if m.options.AnyOrder || m.phase.IsFinal() {
		return
	}
	if keyed := FindKey(m.decoder, group.Partition{Topic: c.Topic, Index: c.Partition}, b, first, b.Last+1); keyed != nil {
		m.Fail(keyed.Failure())
	}
}
