package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	listedGroups     = 10_000
	listedPartitions = 4
	listRoundTrip    = 30 * time.Millisecond

	// commandLimit is when a command is stopped. Kafka's tool needs several round trips for each group.
	commandLimit = time.Minute
)

// commands times 'groups list' and 'groups export' on a large, distant cluster without sidecars, beside
// kafka-consumer-groups.
func (b *bench) commands() error {
	if err := timeCommands(b.kafka, lab.Newest); err != nil {
		return err
	}

	dir, err := lab.TempDir("kafka")
	if err != nil {
		return err
	}
	oldest, err := lab.StartKafka(lab.KafkaConfig{Version: lab.Oldest, Dir: dir, Tuned: true, Defaults: true})
	if err != nil {
		return err
	}
	defer oldest.Stop()
	return timeCommands(oldest, lab.Oldest)
}

func timeCommands(k *lab.Kafka, version string) error {
	paths, setupErr := lab.Setup()
	binary, buildErr := lab.Binary()
	if err := cmp.Or(setupErr, buildErr, createListedGroups(k)); err != nil {
		return err
	}
	link := distantLink()
	if err := link.Start(k.Addrs()); err != nil {
		return err
	}
	defer link.Close()

	const offsets = listedGroups * listedPartitions
	tool := paths.Java(lab.Newest, "1g", "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
		"--describe", "--all-groups", "--timeout", "600000", "--bootstrap-server", link.Addr())
	theirs, err := timeCommand(offsets, "java", tool...)
	bound := ""
	if errors.Is(err, context.DeadlineExceeded) {
		bound = "over "
	} else if err != nil {
		return err
	}

	rows := map[string]int{"list": listedGroups, "export": offsets}
	for _, name := range []string{"list", "export"} {
		ours, err := timeCommand(rows[name], binary, "groups", name, "--bootstrap", link.Addr())
		if err != nil {
			return fmt.Errorf("groups %s: %w", name, err)
		}
		row(fmt.Sprintf("%s %d groups at %v, Kafka %s", name, listedGroups, listRoundTrip, version),
			fmt.Sprintf("%s%.1f s", bound, theirs.Seconds()), fmt.Sprintf("%.1f s", ours.Seconds()),
			fmt.Sprintf("%s%.0f times", bound, float64(theirs)/float64(ours)))
	}
	return nil
}

// distantLink returns a relay on which no response arrives sooner than listRoundTrip after its request.
func distantLink() *lab.Relay {
	return &lab.Relay{
		OnRequest: func(e *lab.Exchange) error {
			e.Note = time.Now().Add(listRoundTrip)
			return nil
		},
		OnResponse: func(e *lab.Exchange) error {
			time.Sleep(time.Until(e.Note.(time.Time)))
			return nil
		},
	}
}

func createListedGroups(k *lab.Kafka) error {
	admin, err := kadm.NewOptClient(kgo.SeedBrokers(k.Addrs()))
	if err != nil {
		return err
	}
	defer admin.Close()
	ctx := context.Background()
	if _, err := admin.CreateTopic(ctx, listedPartitions, 1, nil, "listed"); err != nil {
		return err
	}

	// Kafka creates its offsets topic for the first lookup of a coordinator.
	admin.FindGroupCoordinators(ctx, "any")

	errs := make([]error, 50)
	var committers sync.WaitGroup
	for i := range errs {
		committers.Go(func() { errs[i] = commitListedGroups(k, i, len(errs)) })
	}
	committers.Wait()
	return cmp.Or(errs...)
}

func commitListedGroups(k *lab.Kafka, first, step int) error {
	conn, err := lab.Dial(k.Addrs())
	if err != nil {
		return err
	}
	defer conn.Close()
	for i := first; i < listedGroups && err == nil; i += step {
		err = wait.Until(func() error { return conn.Commit(fmt.Sprint("reader-", i), "listed", listedPartitions, 0) })
	}
	return err
}

// timeCommand runs a program for up to commandLimit, and checks that it prints this many rows about the groups.
func timeCommand(rows int, program string, args ...string) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(context.Background(), commandLimit)
	defer cancel()
	start := time.Now()
	out, err := exec.CommandContext(ctx, program, args...).Output()
	took := time.Since(start)
	if err != nil {
		return took, cmp.Or(ctx.Err(), err)
	}

	if printed := strings.Count("\n"+string(out), "\nreader-"); printed != rows {
		return took, fmt.Errorf("%s printed %d rows, want %d:\n%.500s", program, printed, rows, out)
	}
	return took, nil
}
