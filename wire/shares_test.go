package wire_test

import (
	"bytes"
	"errors"
	"reflect"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/offset-sidecar/offset-sidecar/wire"
)

// scanShareFetch streams a response as the proxy does. It starts with window bytes of lookahead and doubles that when
// needed.
func scanShareFetch(version int16, frame []byte, window int) ([]byte, error) {
	frame = bytes.Clone(frame)
	scanner := wire.NewShareFetchScanner(version)
	for at, size := 0, window; ; {
		ahead := frame[at:min(len(frame), at+size)]
		pass, err := scanner.Next(ahead)
		switch {
		case errors.Is(err, wire.ErrShort) && at+len(ahead) < len(frame):
			size *= 2
			continue
		case err != nil:
			return nil, err
		case pass == 0:
			return frame, wire.HideLeaders(frame[at:])
		case at+pass > len(frame):
			return nil, wire.ErrShort
		}
		at, size = at+pass, window
	}
}

// A streamed response loses the new leaders' addresses and nothing else, and keeps its size.
func TestLeadersAreHiddenInStreamedResponse(t *testing.T) {
	var frames [][]byte
	for _, resp := range sampleResponses(78) {
		frames = append(frames, response(resp, 2), response(resp, 1))
	}
	for host := range 600 { // covers the lengths at which the size varint grows by a byte
		resp := kmsg.NewPtrShareFetchResponse()
		e := kmsg.NewShareFetchResponseNodeEndpoint()
		e.NodeID, e.Host = 1, string(bytes.Repeat([]byte("h"), host))
		resp.NodeEndpoints = append(resp.NodeEndpoints, e)
		frames = append(frames, response(resp, 2))
	}
	large := kmsg.NewPtrShareFetchResponse()
	large.NodeEndpoints = make([]kmsg.ShareFetchResponseNodeEndpoint, 1)
	for n := 16300; n < 16500; n++ {
		large.NodeEndpoints[0].Host = string(make([]byte, n))
		frames = append(frames, response(large, 2))
	}
	for i, frame := range frames {
		version := int16(2)
		if i < 2*len(sampleResponses(78)) && i%2 == 1 {
			version = 1
		}
		for _, window := range []int{1, 7, 64, 1 << 20} {
			got, err := scanShareFetch(version, frame, window)
			if err != nil || len(got) != len(frame) {
				t.Fatalf("frame %d, window %d: %d bytes of %d, %v", i, window, len(got), len(frame), err)
			}
			want := decode(t, 78, version, frame).(*kmsg.ShareFetchResponse)
			passed := decode(t, 78, version, got).(*kmsg.ShareFetchResponse)
			if len(want.NodeEndpoints) == 0 && !bytes.Equal(got, frame) {
				t.Fatalf("frame %d, window %d: a response without leaders was modified", i, window)
			}
			want.NodeEndpoints, want.UnknownTags, passed.UnknownTags = nil, kmsg.Tags{}, kmsg.Tags{}
			if len(passed.NodeEndpoints) != 0 {
				t.Fatalf("frame %d, window %d: %+v", i, window, passed.NodeEndpoints)
			}
			if passed.NodeEndpoints = nil; !reflect.DeepEqual(passed, want) {
				t.Fatalf("frame %d, window %d: %+v, want %+v", i, window, passed, want)
			}
		}
	}
}

// Any response that can be rewritten can also be streamed, and then contains no addresses.
func FuzzShareFetchScanner(f *testing.F) {
	for _, resp := range sampleResponses(78) {
		f.Add(int16(2), uint8(64), response(resp, 2))
		f.Add(int16(1), uint8(1), response(resp, 1))
	}
	f.Fuzz(func(t *testing.T, version int16, window uint8, frame []byte) {
		if _, err := wire.Endpoints(78, version, frame); err != nil {
			return
		}
		got, err := scanShareFetch(version, frame, int(window)+1)
		if err != nil || len(got) != len(frame) {
			t.Fatalf("%d bytes of %d, %v", len(got), len(frame), err)
		}
		if endpoints, err := wire.Endpoints(78, version, got); err != nil || len(endpoints) > 0 {
			t.Fatalf("%v, %v", endpoints, err)
		}
	})
}
