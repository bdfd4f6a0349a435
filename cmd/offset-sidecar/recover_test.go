package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/local"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
)

// recover prints which commits may be lost before it changes anything.
func TestRecoverReportsPossibleLossFirst(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		kafka, dir := cmdtest.Kafka(t, "", devkafka.DataLimit), t.TempDir()
		started := time.Now().Add(-time.Second)
		i, s := run(t, dir, kafka.Addrs())
		cmdtest.Produce(t, s.Addr(), "numbers", 0, 1)
		cmdtest.CommitAndFetch(t, s.Addr(), "readers", "numbers", 1)
		id := s.Status().NodeID

		if code, _, stderr := call(t, nil, "recover", "--data-dir", dir); code != exit.Failed || !strings.Contains(stderr, dir) {
			t.Errorf("while the sidecar is running: %d %s", code, stderr)
		}
		i.Stop(t)

		code, out, stderr := call(t, nil, "recover", "--data-dir", dir, "-o", "json")
		var found local.SurvivorStatus
		if err := json.Unmarshal([]byte(out), &found); code != 0 || err != nil {
			t.Fatalf("%d %v %s%s", code, err, out, stderr)
		}
		if found.NodeID != id || found.LastTerm == 0 || found.LastIndex == 0 || len(found.Voters) != 1 || found.Recovered != 0 ||
			found.MissingSince == nil || found.MissingSince.Before(started) || found.MissingSince.After(time.Now()) {
			t.Errorf("%+v", found)
		}
		since := found.MissingSince.Format(time.RFC3339)
		for _, execute := range []bool{false, true} {
			args := []string{"recover", "--data-dir", dir}
			if execute {
				args = append(args, "--execute")
			}
			code, out, stderr := call(t, nil, args...)
			for _, want := range []string{id + " (this one)", "term ", "index ", "commits acknowledged after " + since,
				map[bool]string{false: "Nothing was changed", true: "Done."}[execute]} {
				if code != 0 || !strings.Contains(out, want) {
					t.Errorf("%d no %q in %s%s", code, want, out, stderr)
				}
			}
		}
		if code, out, stderr := call(t, nil, "recover", "--data-dir", dir); code != 0 || !strings.Contains(out, "previous recoveries: 1") {
			t.Errorf("%d %s%s", code, out, stderr)
		}
		_, s = run(t, dir, kafka.Addrs())
		if s.Status().NodeID != id {
			t.Errorf("node id is %s, want %s", s.Status().NodeID, id)
		}
	})
}

func TestRecoverRejectsUnrelatedDirectory(t *testing.T) {
	empty := t.TempDir()
	for _, dir := range []string{empty, filepath.Join(empty, "nowhere")} {
		expectError(t, nil, exit.Failed, "is not a data directory", "recover", "--data-dir", dir, "--execute")
	}
	if left, err := os.ReadDir(empty); err != nil || len(left) != 0 {
		t.Errorf("%v %v", left, err)
	}
	expectError(t, nil, exit.Usage, "table, json", "recover", "--data-dir", empty, "-o", "xml")
}
