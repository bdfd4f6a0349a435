package upstream

import (
	"slices"

	"github.com/offset-sidecar/offset-sidecar/internal/batch"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// maxBatchBytes limits a record batch that the sidecar decodes, after decompression.
const maxBatchBytes = 8 << 20

// Decoder returns the decoder that the whole sidecar shares, so that it has only one batch in memory at a time.
func (c *Client) Decoder() *batch.Decoder { return c.decoder }

// VisitHeaders calls yield with the offset and the header value of each record in p that has the named header. It
// skips batches that are too large or cannot be decoded.
func (c *Client) VisitHeaders(p *kmsg.FetchResponseTopicPartition, name string, yield func(offset int64, value []byte)) {
	for b := range batch.Split(p) {
		records, _ := c.decoder.Records(b, 0)
		for _, r := range records {
			for _, h := range r.Headers {
				if h.Key == name {
					yield(r.Offset, h.Value)
				}
			}
		}
	}
}

// NewReader returns a separate client with the sidecar's login and its limit on batches. The caller closes it.
func (c *Client) NewReader() (*kgo.Client, error) {
	opts := []kgo.Opt{
		kgo.SeedBrokers(c.seedsWith(c.Brokers().Brokers)...),
		kgo.BrokerMaxReadBytes(maxBatchBytes),
		kgo.FetchMaxBytes(maxBatchBytes),
	}
	return kgo.NewClient(slices.Concat(c.opts, opts)...)
}
