package main

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
)

// Such a store cannot be closed, and its goroutines would keep a fake clock's test from ending.
func TestDeletedDataDirectoryIsNotCalledAFullDisk(t *testing.T) {
	kafka := cmdtest.Kafka(t, "", devkafka.DataLimit).Addrs()
	cmdtest.FillTopic(t, kafka[0], "t")
	dir := filepath.Join(t.TempDir(), "data")
	process, s := program.Run(t, dir, kafka, "--upstream-offsets", "off", "--max-drain", "10ms")
	cmdtest.Commit(t, s.Addr(), "t", 5, "g")
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}

	admin := kadm.NewClient(cmdtest.Client(t, s.Addr()))
	wait.For(t, "a commit to be rejected for that", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		var offsets kadm.Offsets
		offsets.AddOffset("t", 0, 6, -1)
		err := admin.CommitAllOffsets(ctx, "g", offsets)
		return err != nil && strings.Contains(process.Stderr.String(), "data directory is gone")
	})

	process.Terminate()
	process.Wait(t)
	cmdtest.AssertLacks(t, process.Stderr.String(), "disk is full", "disk space")
}
