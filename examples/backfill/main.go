// Command backfill is an ordinary consumer that needs 10 ms for each record, like the demo's group analytics. It knows
// nothing about backfills. README.md shows how to run several copies of it on a backlog.
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	log.SetFlags(0)
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	// This is all that a backfill asks of an application: to take its brokers from the environment.
	brokers := os.Getenv("KAFKA_BOOTSTRAP_SERVERS")
	if brokers == "" {
		log.Fatal("set KAFKA_BOOTSTRAP_SERVERS, or see examples/backfill/README.md")
	}

	client, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(brokers, ",")...),
		kgo.ConsumerGroup("analytics"),
		kgo.ConsumeTopics("clicks"),
		kgo.DisableAutoCommit(),
		kgo.BlockRebalanceOnPoll(),
	)
	if err != nil {
		log.Fatal(err)
	}
	defer client.CloseAllowingRebalance()

	clicks := 0
	for ctx.Err() == nil {
		fetches := client.PollRecords(ctx, 100)
		if err := fetches.Err(); err != nil && ctx.Err() == nil {
			log.Print(err)
		}
		for range fetches.RecordsAll() {
			time.Sleep(10 * time.Millisecond) // a call to a database, say
			clicks++
		}

		// Commit after processing, so that a crash repeats records instead of skipping them.
		if err := client.CommitUncommittedOffsets(context.Background()); err != nil {
			log.Print(err)
		}
		client.AllowRebalance()
	}
	log.Printf("counted %d clicks", clicks)
}
