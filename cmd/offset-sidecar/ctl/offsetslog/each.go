package offsetslog

import (
	"context"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// EachAfter yields the group's commits and deletions after a time, oldest first. Unlike Since, it omits none.
func (l *Log) EachAfter(ctx context.Context, then time.Time, yield func(group.Commit)) error {
	first, err := l.listOffset(ctx, max(0, then.UnixMilli()))
	if err != nil {
		return err
	}

	// The records before that time have the transactions that were still open.
	_, err = l.scan(ctx, max(l.start, first-minStep), l.end, nil, func(c group.Commit) {
		if c.At.After(then) {
			yield(c)
		}
	})
	return err
}
