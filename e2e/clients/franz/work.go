package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// work does not block rebalances, so it may commit a batch after it has lost the partition or got it back.
func work(bootstrap, topic, group, mode string, auto bool) error {
	opts := append(options(bootstrap), kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic))
	switch mode {
	case "eager":
		opts = append(opts, kgo.Balancers(kgo.RangeBalancer()))
	case "kip848":
		opts = append(opts, kgo.Balancers(kgo.StickyBalancer()), kgo.ServerSideBalancer())
	}
	if !auto {
		opts = append(opts, kgo.DisableAutoCommit())
	}
	cl, err := kgo.NewClient(opts...)
	if err != nil {
		return err
	}
	for {
		records := cl.PollRecords(context.Background(), 50).Records()
		for _, r := range records {
			fmt.Println("read", time.Now().UnixMicro(), r.Partition, r.Offset)
			switch string(r.Value) {
			case "instant":
				continue
			case "crash":
				os.Exit(1)
			case "hang":
				time.Sleep(time.Hour)
			}
			time.Sleep(10 * time.Millisecond)
		}
		if !auto {
			time.Sleep(300 * time.Millisecond)
			if err := cl.CommitRecords(context.Background(), records...); err != nil {
				log.Print("commit: ", err)
			}
		}
	}
}
