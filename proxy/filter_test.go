package proxy

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// producerFilter inspects only DescribeProducers.
type producerFilter struct{ Filter }

func (producerFilter) Inspects(key kmsg.Key) bool { return key == kmsg.DescribeProducers }

func TestFilteredProxyAdvertisesOnlyVersionsThatItCanInspect(t *testing.T) {
	key := kmsg.DescribeProducers
	readable := key.Request().MaxVersion()
	upstream := &kmsg.ApiVersionsResponse{
		ApiKeys: []kmsg.ApiVersionsResponseApiKey{{ApiKey: key.Int16(), MaxVersion: readable + 1}},
	}
	for filter, want := range map[Filter]int16{nil: readable + 1, producerFilter{}: readable} {
		resp := versionsResponse(t, 4, versionInfo{upstream: upstream, filter: filter})
		if got, _ := rangeOf(resp, key.Int16()); got.max != want {
			t.Errorf("with the filter %v, version %d is advertised, want %d", filter, got.max, want)
		}
	}
}
