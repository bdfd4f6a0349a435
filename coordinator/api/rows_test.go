package api

import (
	"fmt"
	"reflect"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// sampleRequest returns a request in which every list has two entries and all names are distinct.
func sampleRequest(key, version int16) kmsg.Request {
	req, names := kmsg.RequestForKey(key), 0
	req.SetVersion(version)
	var fill func(v reflect.Value)
	fill = func(v reflect.Value) {
		switch v.Kind() {
		case reflect.String:
			names++
			v.SetString(fmt.Sprint("name-", names))
		case reflect.Slice:
			if v.Type().Elem().Kind() == reflect.Uint8 {
				return
			}
			v.Set(reflect.MakeSlice(v.Type(), 2, 2))
			for i := range 2 {
				fill(v.Index(i))
			}
		case reflect.Struct:
			for i := range v.NumField() {
				if v.Type().Field(i).Name != "UnknownTags" {
					fill(v.Field(i))
				}
			}
		}
	}
	fill(reflect.ValueOf(req).Elem())
	req.SetVersion(version)
	return req
}

// eachVersion runs check for every version of every request in the table.
func eachVersion(t *testing.T, check func(t *testing.T, req kmsg.Request)) {
	for key := range rows {
		for version := range kmsg.RequestForKey(key).MaxVersion() + 1 {
			t.Run(fmt.Sprintf("%s v%d", kmsg.NameForKey(key), version), func(t *testing.T) { check(t, sampleRequest(key, version)) })
		}
	}
}

// An error response carries its code in a field that exists in the request's version.
func TestErrorResponseCarriesItsCode(t *testing.T) {
	const code = 15
	eachVersion(t, func(t *testing.T, req kmsg.Request) {
		sent, read := ErrorResponse(req, code), req.ResponseKind()
		EachError(sent, func(c int16) bool {
			if c != code {
				t.Errorf("error %d", c)
			}
			return true
		})
		if err := read.ReadFrom(sent.AppendTo(nil)); err != nil {
			t.Fatal(err)
		}
		if !containsCode(reflect.ValueOf(read).Elem(), code) {
			t.Errorf("no error found in %+v", read)
		}
	})
}

// Without one, --client-acls upstream would deny the request to everyone.
func TestEveryRowRequiresAPermission(t *testing.T) {
	for key, r := range rows {
		if r.acl.Group == 0 {
			t.Errorf("%s requires no permission on its groups", kmsg.NameForKey(key))
		}
	}
}

// containsCode reports whether any error code field in v has this code.
func containsCode(v reflect.Value, code int64) bool {
	switch v.Kind() {
	case reflect.Slice:
		for i := range v.Len() {
			if containsCode(v.Index(i), code) {
				return true
			}
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if v.Type().Field(i).Name == "ErrorCode" && v.Field(i).Int() == code || containsCode(v.Field(i), code) {
				return true
			}
		}
	}
	return false
}

// Splitting a request by group and merging the responses is equivalent to sending it whole.
func TestSplitResponsesMergeIntoWhole(t *testing.T) {
	divided := 0
	eachVersion(t, func(t *testing.T, req kmsg.Request) {
		ids := GroupsOf(req)
		if len(ids) < 2 {
			return
		}
		divided++
		var lists [][]string
		for _, id := range ids {
			lists = append(lists, []string{id})
		}
		whole := req.ResponseKind()
		for i, part := range Split(req, lists) {
			if got := GroupsOf(part); !reflect.DeepEqual(got, lists[i]) {
				t.Errorf("the part for %v has groups %v", lists[i], got)
			}
			Merge(whole, ErrorResponse(part, 15))
		}
		if want := ErrorResponse(req, 15); !reflect.DeepEqual(whole, want) {
			t.Errorf("got %+v, want %+v", whole, want)
		}
	})
	if divided == 0 {
		t.Error("no request has several groups")
	}
}

// A repeated group id is returned once, but a repeated topic is returned each time.
func TestGroupsAndTopicsOfARequest(t *testing.T) {
	fetch := &kmsg.OffsetFetchRequest{Version: 9, Groups: []kmsg.OffsetFetchRequestGroup{
		{Group: "b", Topics: []kmsg.OffsetFetchRequestGroupTopic{{Topic: "x"}, {Topic: "y"}}}, {Group: "a"}, {Group: "b", Topics: []kmsg.OffsetFetchRequestGroupTopic{{Topic: "x"}}},
	}}
	if got := GroupsOf(fetch); !reflect.DeepEqual(got, []string{"a", "b"}) {
		t.Errorf("groups %v", got)
	}
	var topics []string
	EachTopic(fetch, func(t Topic) { topics = append(topics, t.Group+"/"+t.Name) })
	if !reflect.DeepEqual(topics, []string{"b/x", "b/y", "b/x"}) {
		t.Errorf("topics %v", topics)
	}
	if is := TraitsOf(fetch); is.Deduplicated || is.WritesOffsets || is.UpstreamOnly() {
		t.Errorf("a fetch has traits %+v", is)
	}
	if joins, _ := Joins(fetch); joins {
		t.Error("a fetch counts as a join")
	}
	if joins, isNew := Joins(&kmsg.JoinGroupRequest{MemberID: "m"}); !joins || isNew {
		t.Error("a rejoining member counts as new")
	}
	if TraitsOf(kmsg.NewPtrMetadataRequest()) != (Traits{}) || GroupsOf(kmsg.NewPtrMetadataRequest()) != nil {
		t.Error("Metadata has group traits or groups")
	}
}

// Batching puts each group in exactly one batch, in request order.
func TestBatchesKeepRequestOrder(t *testing.T) {
	eachVersion(t, func(t *testing.T, req kmsg.Request) {
		whole, next := NextBatch(req, 0, func(string, int) bool { return true })
		if next != 0 || !reflect.DeepEqual(whole, req) {
			t.Errorf("a request that fits in one batch became %+v, next %d", whole, next)
		}
		if TraitsOf(req).Strategy != Batched || len(GroupsOf(req)) < 2 {
			return
		}
		var got []string
		for from, more := 0, true; more; more = from > 0 {
			var batch kmsg.Request
			one := 0
			batch, from = NextBatch(req, from, func(string, int) bool { one++; return one == 1 })
			got = append(got, GroupsOf(batch)...)
		}
		if !reflect.DeepEqual(got, GroupsOf(req)) {
			t.Errorf("the batches have groups %v", got)
		}
	})
}

// librdkafka does not survive NOT_COORDINATOR or COORDINATOR_NOT_AVAILABLE for an offset fetch.
func TestOffsetFetchTimeoutCodeDependsOnVersionAndTopics(t *testing.T) {
	topics := []kmsg.OffsetFetchRequestTopic{{Topic: "orders", Partitions: []int32{0}}}
	for name, c := range map[string]struct {
		fetch kmsg.OffsetFetchRequest
		want  *kerr.Error
	}{
		"v5, all topics": {kmsg.OffsetFetchRequest{Version: 5}, kerr.CoordinatorLoadInProgress},
		"v6":             {kmsg.OffsetFetchRequest{Version: 6, Topics: topics}, kerr.NotCoordinator},
		"v7":             {kmsg.OffsetFetchRequest{Version: 7, Topics: topics}, kerr.CoordinatorLoadInProgress},
		"v9":             {kmsg.OffsetFetchRequest{Version: 9, RequireStable: true}, kerr.CoordinatorLoadInProgress},
	} {
		if got := kerr.TypedErrorForCode(TimeoutCode(&c.fetch)); got != c.want {
			t.Errorf("%s: %s, want %s", name, got.Message, c.want.Message)
		}
	}
}

func TestOldOffsetFetchGetsItsTimeoutInEachPartition(t *testing.T) {
	topics := []kmsg.OffsetFetchRequestTopic{{Topic: "orders", Partitions: []int32{0, 1}}}
	req := &kmsg.OffsetFetchRequest{Version: 3, Topics: topics}
	code := WaitCode(req)
	resp := ErrorResponse(req, code).(*kmsg.OffsetFetchResponse)

	failed := 0
	EachFetched(resp, func(_ FetchedTopic, p *FetchedPartition) {
		if p.ErrorCode == code {
			failed++
		}
	})
	if resp.ErrorCode != code || failed != 2 {
		t.Errorf("got %+v, want the error %d for the group and both partitions", resp, code)
	}
}
