package wire

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// scriptedBroker ignores requests, and has its response ready.
type scriptedBroker struct {
	io.Reader
	io.Writer
}

func listTopics(version int16, response []byte) (*TopicList, error) {
	req := &TopicListRequest{WithPartitions: func(t ListedTopic) bool { return t.Name == "topic-7" }}
	req.Version = version
	return req.RoundTrip(scriptedBroker{bytes.NewReader(response), io.Discard}, "test")
}

func TestTopicListHasOnlyTheWantedPartitions(t *testing.T) {
	var names []string
	for i := range 2000 { // several windows
		names = append(names, fmt.Sprint("topic-", i))
	}
	for version := range int16(14) {
		all := listedTopics(version, names...)
		all.Topics[9].Partitions = slices.Repeat(all.Topics[9].Partitions, 3000) // larger than a window
		response := AppendResponse(nil, roundTripCorrelation, all)
		body := all.AppendTo(nil)
		for i := range all.Topics {
			if i != 7 {
				all.Topics[i].Partitions = nil
			}
		}

		streamed, err := listTopics(version, response)
		if err != nil || !bytes.Equal(streamed.AppendTo(nil), all.AppendTo(nil)) {
			t.Fatalf("version %d: the list differs from the response without partitions: %v", version, err)
		}
		decoded := (&TopicListRequest{MetadataRequest: kmsg.MetadataRequest{Version: version}}).ResponseKind().(*TopicList)
		if err := decoded.ReadFrom(body); err != nil || len(decoded.Topics) != len(names) || len(decoded.Topics[7].Partitions) > 0 {
			t.Fatalf("version %d: decoded %d topics and %v, want all without partitions", version, len(decoded.Topics), err)
		}
	}
}

// A pattern's subscribers would drop the topics that a partial list lacks.
func TestTruncatedTopicListIsAnError(t *testing.T) {
	all := listedTopics(12, "a", "b")
	response := AppendResponse(nil, roundTripCorrelation, all)
	for n := range len(response) {
		if _, err := listTopics(12, response[:n]); err == nil {
			t.Errorf("accepted %d of %d bytes from a connection", n, len(response))
		}
	}
	body := all.AppendTo(nil)
	for n := range len(body) - 1 {
		list := TopicList{MetadataResponse: kmsg.MetadataResponse{Version: 12}}
		if err := list.ReadFrom(body[:n]); err == nil {
			t.Errorf("accepted %d of %d bytes of a body", n, len(body))
		}
	}
}
