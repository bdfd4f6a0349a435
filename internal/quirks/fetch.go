package quirks

import "github.com/twmb/franz-go/pkg/kmsg"

// ExpectsRecordsBeforeEnd reports whether a response may be for kafka-go, which logs an error and reconnects if it gets
// no records while its offset is below the high watermark. Seen in 0.4. Test: TestFinishedPartitionIsNotFetched.
func ExpectsRecordsBeforeEnd(resp *kmsg.FetchResponse) bool { return resp.Version <= 10 }
