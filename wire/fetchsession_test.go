package wire

import (
	"bytes"
	"math"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestBreakFetchSessionChangesOnlyTheEpoch(t *testing.T) {
	req := kmsg.NewPtrFetchRequest()
	req.SessionID = 77
	req.Topics = []kmsg.FetchRequestTopic{{Topic: "t", Partitions: []kmsg.FetchRequestTopicPartition{{FetchOffset: 5}}}}
	for req.Version = 7; req.Version <= req.MaxVersion(); req.Version++ {
		req.SessionEpoch = 3
		body := req.AppendTo(nil)
		BreakFetchSession(req.Version, body)

		req.SessionEpoch = math.MaxInt32
		if want := req.AppendTo(nil); !bytes.Equal(body, want) {
			t.Errorf("v%d: got %x, want %x", req.Version, body, want)
		}
	}
}
