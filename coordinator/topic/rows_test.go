package topic

import (
	"bytes"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// naming fills in a request so that each list has two entries, and the first of two topics is ours.
func naming(v reflect.Value, field string, ours bool, id [16]byte) {
	names := field == "Topic" || field == "TopicNames" || field == "ResourceName"
	switch {
	case field == "UnknownTags" || field == "ForgottenTopics":
	case v.Kind() == reflect.Pointer && names:
		v.Set(reflect.New(v.Type().Elem()))
		naming(v.Elem(), field, ours, id)
	case v.Kind() == reflect.String && names:
		v.SetString(map[bool]string{true: Name, false: "orders"}[ours])
	case field == "TopicID":
		v.Set(reflect.ValueOf(map[bool][16]byte{true: id, false: {'o', 'r', 'd', 'e', 'r', 's'}}[ours]))
	case field == "ResourceType":
		v.SetInt(int64(kmsg.ConfigResourceTypeTopic))
	case v.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 2, 2))
		naming(v.Index(0), field, true, id)
		naming(v.Index(1), field, false, id)
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			naming(v.Field(i), v.Type().Field(i).Name, ours, id)
		}
	}
}

func TestRequestsForTheTopicAreNeverForwarded(t *testing.T) {
	s := newSidecar(t)
	id := s.ID()
	hasOurs := func(b []byte) bool { return bytes.Contains(b, []byte(Name)) || bytes.Contains(b, id[:]) }
	hasOther := func(b []byte) bool { return bytes.Contains(b, []byte("orders")) }
	for key := range int16(len(rows)) {
		for version := int16(0); Concerns(key) && version <= kmsg.RequestForKey(key).MaxVersion(); version++ {
			sent, req := kmsg.RequestForKey(key), kmsg.RequestForKey(key)
			naming(reflect.ValueOf(sent).Elem(), "", false, id)
			sent.SetVersion(version)
			req.SetVersion(version)
			name, body := fmt.Sprintf("%s v%d", kmsg.NameForKey(key), version), sent.AppendTo(nil)
			if err := req.ReadFrom(body); err != nil || !s.MayConcern(key, body) {
				t.Fatalf("%s is not inspected: %v", name, err)
			}
			ours, theirs := s.Split(req)
			if here, there := ours.AppendTo(nil), theirs.AppendTo(nil); !hasOurs(here) || hasOther(here) || hasOurs(there) || !hasOther(there) {
				t.Errorf("%s is split into %q and %q", name, here, there)
			}
			whole := s.Join(ours, s.ask(ours), theirs.ResponseKind())
			silent := key == int16(kmsg.DescribeLogDirs) || key == int16(kmsg.ListPartitionReassignments)
			if hasOurs(whole.AppendTo(nil)) == silent {
				t.Errorf("%s got response %+v", name, whole)
			}
			alters := slices.ContainsFunc([]string{"Alter", "Delete", "CreatePartitions", "Elect"}, func(verb string) bool {
				return strings.Contains(name, verb)
			})
			if alters && !strings.Contains(fmt.Sprintf("%+v", whole), fmt.Sprint("ErrorCode:", kerr.InvalidRequest.Code)) {
				t.Errorf("%s is not rejected: %+v", name, whole)
			}
		}
	}
}

// upstreamPage imitates DescribeTopicPartitionsRequestHandler for topics with the given partition counts.
func upstreamPage(t *testing.T, topics map[string]int32, req *kmsg.DescribeTopicPartitionsRequest) *kmsg.DescribeTopicPartitionsResponse {
	asked := func(name string) bool {
		return len(req.Topics) == 0 || slices.ContainsFunc(req.Topics, func(t kmsg.DescribeTopicPartitionsRequestTopic) bool { return t.Topic == name })
	}
	var cursor kmsg.DescribeTopicPartitionsRequestCursor
	if req.Cursor != nil {
		if cursor = *req.Cursor; !asked(cursor.Topic) {
			t.Fatalf("Kafka would reject the cursor %v for %v", cursor, req.Topics)
		}
	}
	resp, space := &kmsg.DescribeTopicPartitionsResponse{}, req.ResponsePartitionLimit
	for _, name := range slices.Sorted(maps.Keys(topics)) {
		for p := range topics[name] {
			if !asked(name) || name < cursor.Topic || name == cursor.Topic && p < cursor.Partition {
				continue
			}
			if space--; space < 0 {
				resp.NextCursor = &kmsg.DescribeTopicPartitionsResponseNextCursor{Topic: name, Partition: p}
				return resp
			}
			if n := len(resp.Topics); n == 0 || *resp.Topics[n-1].Topic != name {
				resp.Topics = append(resp.Topics, kmsg.DescribeTopicPartitionsResponseTopic{Topic: &name})
			}
			last := &resp.Topics[len(resp.Topics)-1]
			last.Partitions = append(last.Partitions, kmsg.DescribeTopicPartitionsResponseTopicPartition{Partition: p})
		}
	}
	return resp
}

// pages follows the cursor and returns all partitions with their leaders.
func (s *sidecar) pages(topics map[string]int32, req *kmsg.DescribeTopicPartitionsRequest) (all []string) {
	for range 100 {
		var response kmsg.Response
		switch ours, theirs := s.Split(req); {
		case theirs == nil:
			response = s.ask(ours)
		case ours == nil:
			response = upstreamPage(s.t, topics, req)
		default:
			response = s.Join(ours, s.ask(ours), upstreamPage(s.t, topics, theirs.(*kmsg.DescribeTopicPartitionsRequest)))
		}
		resp, before := response.(*kmsg.DescribeTopicPartitionsResponse), len(all)
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				all = append(all, fmt.Sprint(*t.Topic, p.Partition, p.LeaderID))
			}
		}
		if len(all)-before > int(req.ResponsePartitionLimit) {
			s.t.Errorf("a page of %d partitions for the limit %d", len(all)-before, req.ResponsePartitionLimit)
		}
		if resp.NextCursor == nil {
			break
		}
		req.Cursor = &kmsg.DescribeTopicPartitionsRequestCursor{Topic: resp.NextCursor.Topic, Partition: resp.NextCursor.Partition}
	}
	return all
}

func TestPagesListEachPartitionOnceInOrder(t *testing.T) {
	s := newSidecar(t)
	for _, names := range [][]string{nil, {Name}, {"A", Name}, {Name, "z"}, {"A", Name, "z"}} {
		req, want := &kmsg.DescribeTopicPartitionsRequest{}, []string(nil)
		for _, name := range []string{"A", Name, "z"} {
			if slices.Contains(names, name) {
				req.Topics = append(req.Topics, kmsg.DescribeTopicPartitionsRequestTopic{Topic: name})
			} else if names != nil {
				continue
			}
			for p := range map[string]int{"A": 4, Name: Partitions, "z": 5}[name] {
				want = append(want, fmt.Sprint(name, p, map[string]int{Name: 1}[name]))
			}
		}
		for _, theirs := range []int32{0, 3, 50, 80} {
			for limit := int32(1); limit < 100; limit++ {
				req.Cursor, req.ResponsePartitionLimit = nil, limit
				if got := s.pages(map[string]int32{"A": 4, Name: theirs, "z": 5}, req); !slices.Equal(got, want) {
					t.Fatalf("topics %v, limit %d, the upstream's has %d partitions:\n%v", names, limit, theirs, got)
				}
			}
		}
	}
}
