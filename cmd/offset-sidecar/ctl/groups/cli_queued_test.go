//go:build full

package groups_test

import (
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kgo"
)

func TestRewindSucceedsWhileOnePartitionIsReplayedFirst(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startLiveGroup(t, kgo.DisableAutoCommit())
		wait.NoError(t, func() error { return g.consumer.CommitUncommittedOffsets(t.Context()) })

		seek := g.startSeek("--topic t --to earliest")
		g.awaitReads([4]int{20, 20, 20, 20})
		wait.NoError(t, func() error { return g.consumer.CommitRecords(t.Context(), &kgo.Record{Topic: "t", Offset: 4}) })
		g.expectExit(seek, "seek", exit.OK, "4 of 4 partitions followed", "queued in 3 partitions")
	})
}
