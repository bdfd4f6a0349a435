package offsetslog

import (
	"context"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/listoffsets"
	"github.com/twmb/franz-go/pkg/kgo"
)

// HasSeenGroup reports whether any record that was read so far is a commit of the group, or the deletion of one.
func (l *Log) HasSeenGroup() bool { return l.seenGroup }

// SearchGroup reads the partition from its start, and reports whether it has any commit of the group.
func (l *Log) SearchGroup(ctx context.Context) (bool, error) {
	// The group may have made its first commit since the log was opened.
	end, err := l.listOffset(ctx, listoffsets.Latest)
	if err != nil {
		return false, err
	}
	l.end = end

	for offset := l.start; offset < l.end && !l.seenGroup; {
		if l.Progress != nil {
			l.Progress(int(offset-l.start), int(l.end-l.start))
		}
		_, offset, err = l.fetch(ctx, offset)
		if err != nil {
			return false, err
		}
	}
	return l.seenGroup, nil
}

func (l *Log) isCommitOfGroup(r *kgo.Record) bool {
	_, isCommit := group.ReadCommit(l.group, group.Record{Key: r.Key, Value: r.Value})
	return isCommit
}
