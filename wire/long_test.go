package wire

import (
	"bytes"
	"errors"
	"reflect"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func someTags() (tags kmsg.Tags) {
	tags.Set(9, []byte("tag"))
	return tags
}

func commandWith(text string) (*kmsg.IncrementalAlterConfigsRequest, *kmsg.IncrementalAlterConfigsResponse) {
	req := &kmsg.IncrementalAlterConfigsRequest{Version: 1, ValidateOnly: true, UnknownTags: someTags()}
	req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "g", UnknownTags: someTags(),
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
			{Name: "command", Value: &text, UnknownTags: someTags()},
			{Name: "null", Op: kmsg.IncrementalAlterConfigOpDelete},
		},
	}}
	resp := &kmsg.IncrementalAlterConfigsResponse{Version: 1, ThrottleMillis: 7, UnknownTags: someTags()}
	resp.Resources = []kmsg.IncrementalAlterConfigsResponseResource{
		{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "g", ErrorMessage: &text, UnknownTags: someTags()},
		{ResourceName: "null", ErrorCode: -1},
	}
	return req, resp
}

func TestLongCommandsAndResultsStayWhole(t *testing.T) {
	req, resp := commandWith(strings.Repeat("x", 100_000))

	frame := formatRequest("c", req)[4:]
	header, err := ParseRequestHeader(frame)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := DecodeRequest(header, frame); err != nil || !reflect.DeepEqual(got, req) {
		t.Errorf("the request has changed: %v", err)
	}
	if got, err := DecodeResponse(resp.Key(), 1, AppendResponseFrame(nil, 0, resp)); err != nil || !reflect.DeepEqual(got, resp) {
		t.Errorf("the response has changed: %v", err)
	}
}

func TestLongStringsAreCutInOldResponses(t *testing.T) {
	text := strings.Repeat("é", maxString)
	req, resp := commandWith(text)
	req.Version, resp.Version = 0, 0

	decoded, err := DecodeResponse(resp.Key(), 0, AppendResponse([]byte("before"), 0, resp)[len("before")+4:])
	if err != nil {
		t.Fatal(err)
	}
	got := decoded.(*kmsg.IncrementalAlterConfigsResponse).Resources[0]
	if got.ResourceName != "g" || len(*got.ErrorMessage) != maxString-1 || !utf8.ValidString(*got.ErrorMessage) {
		t.Errorf("got %q with a message of %d bytes", got.ResourceName, len(*got.ErrorMessage))
	}
	if *resp.Resources[0].ErrorMessage != text {
		t.Error("the original has changed")
	}
	if _, err := RoundTrip(new(bytes.Buffer), "c", req, 1<<20); !errors.Is(err, errTooLong) {
		t.Errorf("a request must not be cut, but got %v", err)
	}
}
