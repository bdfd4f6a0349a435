package quirks

import "github.com/twmb/franz-go/pkg/kmsg"

// HideLogEnd lets the log of a partition without records end at the offset in the request, if the response may be for
// kafka-go. That logs an error and reconnects if it gets no records while its offset is below the high watermark.
// Seen in 0.4. Test: TestFinishedPartitionIsNotFetched.
func HideLogEnd(resp *kmsg.FetchResponse, p *kmsg.FetchResponseTopicPartition, offset int64) {
	if resp.Version <= 10 {
		p.HighWatermark = offset
		p.LastStableOffset = offset
	}
}
