package batch

import (
	"errors"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// minRecordBytes is the least that a record counts toward the limit. Decoding even an empty one takes about 200 bytes.
const minRecordBytes = 64

// ErrTooLarge is returned for a batch with too many records, or too many bytes after decompression.
var ErrTooLarge = errors.New("the record batch is too large")

// Decoder decodes batches. Concurrent callers take turns.
type Decoder struct {
	mu           sync.Mutex
	decompressor kgo.Decompressor
	maxRecords   int64
}

// NewDecoder returns a Decoder whose limit is the client's option kgo.MaxDecompressBatchBytes.
func NewDecoder(client interface{ OptValue(opt any) any }) *Decoder {
	maxBytes := client.OptValue(kgo.MaxDecompressBatchBytes).(int)
	return &Decoder{
		decompressor: client.OptValue(kgo.WithDecompressor).(kgo.Decompressor),
		maxRecords:   int64(maxBytes / minRecordBytes),
	}
}

// Records returns the records of b from an offset on, even if they were aborted. A marker has none.
func (d *Decoder) Records(b Batch, from int64) ([]*kgo.Record, error) {
	if b.count > d.maxRecords {
		return nil, ErrTooLarge
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	partition := &kmsg.FetchResponseTopicPartition{RecordBatches: b.encoded}
	decoded, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{Offset: from}, partition, d.decompressor, nil)
	if errors.Is(decoded.Err, kgo.ErrMaxDecompress) {
		return nil, ErrTooLarge
	}
	return decoded.Records, decoded.Err
}
