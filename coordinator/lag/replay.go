package lag

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag/diagnosis"
)

// Replay makes scans of groups and logs that its caller provides, at times that may be in the past. It is not safe for
// concurrent use.
type Replay struct{ scanner *Scanner }

// NewReplay returns a Replay that has seen nothing yet.
func NewReplay(config Config) *Replay {
	return &Replay{NewScanner(config, nil, nil, new(Results), slog.New(slog.DiscardHandler), nil)}
}

// SetLog records a log's offsets at a time. The times of one log must increase.
func (r *Replay) SetLog(p group.Partition, at time.Time, start, end int64) {
	logs := r.scanner.logs[p.Topic]
	for len(logs) <= int(p.Index) {
		logs = append(logs, partitionLog{start: -1, end: -1})
	}
	r.scanner.logs[p.Topic] = logs

	log := &logs[p.Index]
	log.start = start
	log.end = end
	log.endAt = at.UnixMilli()
	log.ends.add(at, end)
}

// Scan judges the groups as they were at a time. The groups in failed could not be read, and keep their facts.
func (r *Replay) Scan(ctx context.Context, at time.Time, groups []group.Overview, failed []string) {
	r.scanner.pollTails(ctx, at)

	scan := r.scanner.newScan(at)
	for i := range groups {
		first := len(scan.next.tails)
		scan.add(&groups[i])

		// A cluster may have many abandoned groups. Reading their backlogs would leave no capacity to find a stall.
		if len(groups) > 1 && len(groups[i].Members) == 0 {
			kept := slices.DeleteFunc(scan.next.tails[first:], r.isFarFromEnd)
			scan.next.tails = scan.next.tails[:first+len(kept)]
		}
	}
	for _, id := range failed {
		scan.keep(id)
	}
	scan.publish(at)
}

func (r *Replay) isFarFromEnd(t tail) bool {
	return r.scanner.logs[t.Topic][t.Partition].end-t.Next > diagnosis.MaxMarkerLag
}

// Latest returns the snapshot of the last scan.
func (r *Replay) Latest() *Snapshot { return r.scanner.results.Latest() }
