package part

import (
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

var anyOrder = func() Options {
	options := usual
	options.AnyOrder = true
	return options
}()

// withKeyAt replaces the batch of ten that has an offset with one in which only that record has a key.
func (h *harness) withKeyAt(keyed int64, codec int16) *harness {
	first := keyed / 10 * 10
	h.log[keyed/10] = encodeWith(func(offset int64) kmsg.Record {
		if offset == keyed {
			return kmsg.Record{Key: []byte("k")}
		}
		return kmsg.Record{}
	}, codec, first, first+9, span(first, first+10)...)
	return h
}

func TestPartByOffsetDeliversNoRecordWithAKey(t *testing.T) {
	for codec := range int16(5) {
		for _, keyed := range []int64{5, 17, 34} {
			h := joined(t, 5, 35, usual).withKeyAt(keyed, codec)
			offsets, _ := h.fetch(5, 1<<20)
			if failure := h.Progress().Failure; slices.Contains(offsets, keyed) || failure == nil || failure.Cause != Keyed {
				t.Errorf("with a key at %d: got the offsets %v, and the failure %v", keyed, offsets, failure)
			}
		}
	}
}

func TestKeysAreAcceptedOutsideTheRangeOrInAnyOrder(t *testing.T) {
	for _, h := range []*harness{
		joined(t, 5, 35, usual).withKeyAt(4, 0).withKeyAt(35, 0),
		joined(t, 5, 35, anyOrder).withKeyAt(17, 0),
	} {
		if offsets, _ := h.fetch(5, 1<<20); !slices.Contains(offsets, 34) || h.Progress().Failure != nil {
			t.Errorf("got the offsets %v, and the failure %v", offsets, h.Progress().Failure)
		}
	}
}

func TestBatchThatCannotBeSearchedForKeysIsNotDelivered(t *testing.T) {
	h := joined(t, 0, 35, usual)
	h.log[1] = encodeWith(func(int64) kmsg.Record { return kmsg.Record{Value: make([]byte, 33<<20)} }, 4, 10, 19, 10)
	offsets, _ := h.fetch(0, 1<<20)
	if failure := h.Progress().Failure; len(offsets) > 0 || failure == nil || !strings.Contains(failure.Message, "cannot tell") {
		t.Errorf("got the offsets %v, and the failure %v", offsets, failure)
	}
}
