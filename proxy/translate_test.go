package proxy_test

import (
	"context"
	"net"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func commitV1(offset, timestamp int64) *kmsg.OffsetCommitRequest {
	req := versioned(commitOf(3, offset), 1)
	req.Topics[0].Partitions[0].Timestamp, req.Topics[0].Partitions[0].Metadata = timestamp, new("note")
	return req
}

func deleteV3() *kmsg.DeleteGroupsRequest {
	return &kmsg.DeleteGroupsRequest{Version: 3, Groups: []string{"g"}}
}

func TestOffsetCommitV1AndDeleteGroupsV3AreServedByEverySidecar(t *testing.T) {
	c := startCluster(t, 2)
	c.lead(c.all[0])
	for _, s := range c.all {
		cl := s.client()
		for offset, timestamp := range []int64{-1, 0, 1_700_000_000_000} {
			if code := api.FirstError(cl.call(commitV1(int64(offset), timestamp))); code != 0 {
				t.Fatalf("commit with timestamp %d: error %d", timestamp, code)
			}
			got := cl.call(versioned(fetchOf(3), 1)).(*kmsg.OffsetFetchResponse).Topics[0].Partitions[0]
			if got.Offset != int64(offset) || *got.Metadata != "note" {
				t.Fatalf("fetched %+v, want offset %d", got, offset)
			}
		}
		for _, want := range []int16{0, kerr.GroupIDNotFound.Code} {
			if got := cl.call(deleteV3()).(*kmsg.DeleteGroupsResponse).Groups; len(got) != 1 || got[0].ErrorCode != want {
				t.Fatalf("DeleteGroups returned %+v, want error %d", got, want)
			}
		}
	}
}

// olderPeer is an active sidecar that reports the requests it receives and responds without an error.
type olderPeer chan kmsg.Request

func (olderPeer) LogID() [16]byte                           { return [16]byte{} }
func (olderPeer) Active() (uint64, string, <-chan struct{}) { return 1, "older", nil }

func (p olderPeer) Dial(context.Context, string) (net.Conn, error) {
	near, far := net.Pipe()
	go func() {
		defer far.Close()
		for {
			message, err := readFrame(far)
			if err != nil {
				return
			}
			m, _ := wire.ParsePeer(message)
			if m.Kind != wire.PeerRequest {
				continue
			}
			h, _ := wire.ParseRequestHeader(m.Frame)
			req, err := wire.DecodeRequest(h, m.Frame)
			if err != nil {
				return
			}
			p <- req
			_, _ = far.Write(wire.AppendPeer(nil, &wire.PeerMessage{
				Kind: wire.PeerResponse, Code: wire.PeerAnswered, Stream: m.Stream, Ordinal: m.Ordinal,
				Frame: wire.AppendResponseFrame(nil, h.CorrelationID, api.ErrorResponse(req, 0)),
			}))
		}
	}()
	return near, nil
}

// Earlier versions of the sidecar reject OffsetCommit v1 and DeleteGroups v3.
func TestOlderActiveSidecarReceivesVersionsThatItServes(t *testing.T) {
	peer := make(olderPeer, 1)
	s := start(t, config("127.0.0.1:1"), func(s *testProxy) { s.peers, s.echo = peer, newEcho(false) })
	c := dial(t, s.Addr().String())
	c.call(commitV1(41, 1))
	commit := (<-peer).(*kmsg.OffsetCommitRequest)
	if commit.Version != 2 || commit.RetentionTimeMillis != -1 || commit.Topics[0].Partitions[0].Offset != 41 {
		t.Errorf("the peer received %+v", commit)
	}
	if got := c.call(deleteV3()).(*kmsg.DeleteGroupsResponse).Groups; len(got) != 1 || got[0].Group != "g" {
		t.Errorf("DeleteGroups returned %+v", got)
	}
	if version := (<-peer).GetVersion(); version != 2 {
		t.Errorf("the peer received DeleteGroups v%d", version)
	}
}
