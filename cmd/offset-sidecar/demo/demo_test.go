package demo

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/syncbuf"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

func TestTourSeeksPastTheOnlyBadOrder(t *testing.T) {
	var p producer
	var seeks []string
	ends := map[int32]int{}
	for range 1000 {
		order := p.nextOrder()
		ends[order.Partition]++
		if err := ship(order.Value); err != nil {
			t.Errorf("shipping fails on %s: %v", order.Value, err)
		}
		if bill(order.Value) != nil {
			seeks = append(seeks, fmt.Sprintf("--topic orders:%d --to %d ", order.Partition, ends[order.Partition]))
		}
	}

	if tour := (Tour{}).String(); len(seeks) != 1 || !strings.Contains(tour, seeks[0]) {
		t.Errorf("billing needs the seeks %q, but the tour is:\n%s", seeks, tour)
	}
}

func TestBillingStopsOnlyAtTheBadOrder(t *testing.T) {
	const perPartition = badOffset + 3
	addr := cmdtest.Kafka(t, "", devkafka.DataLimit).Addrs()[0]
	var p producer
	var orders []*kgo.Record
	for range perPartition * devkafka.Partitions {
		orders = append(orders, p.nextOrder())
	}
	storefront := cmdtest.Client(t, addr, p.options()...)
	if err := storefront.ProduceSync(t.Context(), orders...).FirstErr(); err != nil {
		t.Fatal(err)
	}

	var log syncbuf.Buffer
	failures := make(chan error, 100)
	billing := &consumer{group: "billing", topic: ordersTopic, logger: slog.New(slog.NewTextHandler(&log, nil))}
	billing.process = func(value []byte) error {
		err := bill(value)
		if err != nil {
			failures <- err
		}
		return err
	}
	client := cmdtest.Client(t, addr, billing.options()...)
	ctx, cancel := context.WithTimeout(t.Context(), wait.Timeout)
	defer cancel()

	want := map[int32]int64{0: perPartition, 1: perPartition, 2: badOffset, 3: perPartition}
	committed := map[int32]int64{}
	for len(failures) < 3 || !maps.Equal(committed, want) {
		billing.poll(ctx, client)
		offsets, err := kadm.NewClient(storefront).FetchOffsets(ctx, "billing")
		if err != nil || len(failures) == cap(failures) {
			t.Fatalf("after %d failures, billing has committed %v, want %v: %v", len(failures), committed, want, err)
		}
		offsets.Each(func(o kadm.OffsetResponse) { committed[o.Partition] = o.At })
	}

	if got := log.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "partition=2 offset=17") {
		t.Errorf("want one line that names the bad record, got:\n%s", got)
	}
}

func TestTourNamesTheProgramSoThatAShellFindsIt(t *testing.T) {
	dir := t.TempDir()
	installed, built, renamed := dir+"/bin/offset-sidecar", dir+"/go build/offset-sidecar", dir+"/sidecar"
	for _, path := range []string{installed, built, renamed} {
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, nil, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("PATH", filepath.Dir(installed))

	for executable, want := range map[string][]string{
		installed: {"offset-sidecar groups list"},
		built:     {"export PATH='" + dir + `/go build':"$PATH"`, "offset-sidecar groups list"},
		renamed:   {renamed + " groups list"},
	} {
		_, afterIntroduction, _ := strings.Cut(Tour{Executable: executable}.String(), "one at a time")
		var commands []string
		for line := range strings.SplitSeq(afterIntroduction, "\n") {
			if command, ok := strings.CutPrefix(line, "    "); ok {
				commands = append(commands, command)
			}
		}
		if got := commands[:len(want)]; !slices.Equal(got, want) {
			t.Errorf("%s: the tour starts with %q, want %q", executable, got, want)
		}
	}
}
