package wire

import (
	"bytes"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func fetchedTopics(version int16, names ...string) *kmsg.FetchResponse {
	resp := &kmsg.FetchResponse{Version: version, ThrottleMillis: 3}
	for _, name := range names {
		p := kmsg.NewFetchResponseTopicPartition()
		p.RecordBatches = []byte("records of " + name)
		resp.Topics = append(
			resp.Topics,
			kmsg.FetchResponseTopic{Topic: name, TopicID: [16]byte{name[0]}, Partitions: []kmsg.FetchResponseTopicPartition{p}},
		)
	}
	return resp
}

func listedTopics(version int16, names ...string) *kmsg.MetadataResponse {
	resp := &kmsg.MetadataResponse{
		Version:              version,
		ClusterID:            new("c"),
		Brokers:              []kmsg.MetadataResponseBroker{{NodeID: 1, Host: "h"}},
		AuthorizedOperations: 5,
	}
	for _, name := range names {
		p := kmsg.MetadataResponseTopicPartition{Replicas: []int32{1, 2}, ISR: []int32{1}, OfflineReplicas: []int32{2}}
		p.UnknownTags.Set(9, []byte("new"))
		resp.Topics = append(resp.Topics, kmsg.MetadataResponseTopic{Topic: &name, Partitions: []kmsg.MetadataResponseTopicPartition{p, p}})
	}
	return resp
}

func TestMergedFetchEqualsOneWithAllTopics(t *testing.T) {
	for version := range int16(16) {
		for _, n := range []int{0, 1, 126} { // with 127 the count needs another byte
			names := slices.Repeat([]string{"theirs"}, n)
			upstreamTopics := AppendResponseFrame(nil, 7, fetchedTopics(version, names...))
			head, replaced, err := MergeFetch(nil, upstreamTopics[:min(len(upstreamTopics), 20)], fetchedTopics(version, "ours"))
			want := AppendResponseFrame(nil, 7, fetchedTopics(version, append([]string{"ours"}, names...)...))
			if err != nil || !bytes.Equal(append(head, upstreamTopics[replaced:]...), want) {
				t.Errorf("version %d, %d topics: %x, %v", version, n, head, err)
			}
		}
	}
}

// mergeMetadata is MergeMetadata for whole frames.
func mergeMetadata(frame []byte, ours *kmsg.MetadataResponse, keep func(ListedTopic) bool) ([]byte, error) {
	head, rest, err := CutMetadata(frame, ours.Version)
	if err != nil {
		return nil, err
	}
	parts, err := MergeMetadata(rest, ours, keep)
	return slices.Concat(head, bytes.Join(parts, nil)), err
}

func TestMergedMetadataEqualsOneWithAllTopics(t *testing.T) {
	for version := range int16(14) {
		upstreamTopics := AppendResponseFrame(nil, 7, listedTopics(version, "a", "hidden", "b"))
		got, err := mergeMetadata(
			upstreamTopics,
			listedTopics(version, "ours"),
			func(t ListedTopic) bool { return t.Name != "hidden" && t.Partitions == 2 },
		)
		if want := AppendResponseFrame(nil, 7, listedTopics(version, "ours", "a", "b")); err != nil || !bytes.Equal(got, want) {
			t.Errorf("version %d: %x, %v", version, got, err)
		}
	}
}

// kmsg would iterate four billion times.
func TestBogusNestedTagCountIsRejected(t *testing.T) {
	req := kmsg.NewPtrFetchRequest()
	req.Version = 15
	req.UnknownTags.Set(1, append(make([]byte, 12), 0xff, 0xff, 0xff, 0xff, 0x0f))
	if _, err := DecodeRequest(RequestHeader{APIKey: 1, APIVersion: 15}, req.AppendTo(nil)); err == nil {
		t.Error("the request was accepted")
	}
}

func FuzzJoin(f *testing.F) {
	for _, version := range []uint8{4, 12} {
		f.Add(version, AppendResponseFrame(nil, 7, listedTopics(int16(version), "a", "b")))
		f.Add(version, AppendResponseFrame(nil, 7, fetchedTopics(int16(version), "a")))
	}
	f.Fuzz(func(t *testing.T, v uint8, frame []byte) {
		version, before, after := int16(v%14), 0, 0
		if _, replaced, _ := MergeFetch(nil, frame, fetchedTopics(version, "ours")); replaced > len(frame) {
			t.Errorf("%d of %d bytes are replaced", replaced, len(frame))
		}
		joined, err := mergeMetadata(frame, listedTopics(version, "ours"), func(ListedTopic) bool { before++; return true })
		if err != nil {
			return
		}
		_, err = mergeMetadata(joined, listedTopics(version), func(ListedTopic) bool { after++; return true })
		if err != nil || after != before+1 {
			t.Errorf("merging into %d topics returned %d: %v", before, after, err)
		}
	})
}
