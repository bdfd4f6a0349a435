package daemon

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/peek"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// peek returns a group's next records in one of its partitions, from an offset on, but never those that it has already
// committed. It reads them with the sidecar's login.
func (s *Sidecar) peek(ctx context.Context, id, topic string, partition int32, offset int64) (any, error) {
	if s.config.Proxy.CheckACLs {
		return nil, admin.ErrPeekForbidden
	}
	r := &report.Report{}
	if err := s.fetchReport(ctx, api.OneReportConfig, id, r); err != nil {
		return nil, err
	}
	r.AddUncommittedPartitions()
	i := slices.IndexFunc(r.Offsets, func(o group.OffsetDescription) bool {
		return o.Topic == topic && o.Partition == partition
	})
	if i < 0 {
		return nil, noGroupDataError(fmt.Sprintf("group %q does not read %s", id, phrase.Partition(topic, partition)))
	}
	if topic == "__consumer_offsets" { // the group's offsets may refer to the sidecars' own log
		return nil, errors.New("use 'offset-sidecar groups peek' for this topic")
	}
	client, err := s.upstream.NewReader()
	if err != nil {
		return nil, err
	}
	defer client.Close()
	offset = max(offset, r.Offsets[i].Offset)
	query := peek.Query{Topic: topic, Partition: partition, Offset: offset, Count: peek.DefaultCount, LongValues: true}
	page, err := peek.Read(ctx, client, query)
	if err != nil && len(page.Records) == 0 {
		return nil, fmt.Errorf("%w; try 'offset-sidecar groups peek'", err)
	}
	return page, nil
}
