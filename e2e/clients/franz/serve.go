package main

import (
	"context"
	"fmt"
	"log"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// jobRecords is how many records one run of the mode "job" processes.
const jobRecords = 100

// serve is the plain loop: poll, process, commit. SIGTERM makes it leave without committing its unfinished batch. With the
// mode "job", it leaves after jobRecords.
func serve(bootstrap, topic, group, mode string) error {
	cl, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(bootstrap, ",")...), kgo.ConsumerGroup(group),
		kgo.ConsumeTopics(topic), kgo.DisableAutoCommit())
	if err != nil {
		return err
	}
	defer cl.Close()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()

	if mode != "job" {
		for ctx.Err() == nil {
			processBatch(ctx, cl, cl.PollFetches(ctx).Records())
		}
		return nil
	}
	for left := jobRecords; left > 0 && ctx.Err() == nil; {
		records := cl.PollRecords(ctx, left).Records()
		processBatch(ctx, cl, records)
		left -= len(records)
	}
	return nil
}

func processBatch(ctx context.Context, cl *kgo.Client, records []*kgo.Record) {
	for _, r := range records {
		if ctx.Err() != nil {
			return
		}
		fmt.Println("read", time.Now().UnixMicro(), r.Partition, r.Offset)
		if string(r.Value) == "backlog" {
			time.Sleep(50 * time.Millisecond)
		}
	}
	if err := cl.CommitRecords(ctx, records...); err != nil {
		log.Print("commit: ", err)
	}
}
