package quirks

import "github.com/twmb/franz-go/pkg/kmsg"

// HideLogEnd lets the log of a partition without records end at the offset in the request, if the response may be for
// kafka-go or brod. If they get no records while their offset is below the high watermark, kafka-go logs an error and
// reconnects, and brod skips that offset. Seen in 0.4 and 4.7. Test: TestFinishedPartitionIsNotFetched.
func HideLogEnd(resp *kmsg.FetchResponse, p *kmsg.FetchResponseTopicPartition, offset int64) {
	if resp.Version <= 10 {
		p.HighWatermark = offset
		p.LastStableOffset = offset
	}
}
