// Command kafka-go is the driver for segmentio/kafka-go. It has only the subcommand "work"; see e2e/doc.go.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/segmentio/kafka-go"
)

// costs has the time that a record takes, by its value.
var costs = map[string]time.Duration{"instant": 0, "slow": time.Second, "outage": time.Minute, "hang": time.Hour}

func main() {
	config := kafka.ReaderConfig{Brokers: strings.Split(os.Args[2], ","), Topic: os.Args[3], GroupID: os.Args[4],
		MaxWait: time.Second, ErrorLogger: kafka.LoggerFunc(log.Printf)}
	auto := os.Args[6] == "auto"
	if auto {
		config.CommitInterval = time.Second
	}
	if os.Getenv("E2E_RESET") == "latest" {
		config.StartOffset = kafka.LastOffset
	}
	reader := kafka.NewReader(config)
	for {
		batch := fetch(reader)
		for _, m := range batch {
			fmt.Println("read", time.Now().UnixMicro(), m.Partition, m.Offset)
			work, isSpecial := costs[string(m.Value)]
			if !isSpecial {
				work = 10 * time.Millisecond
			}
			time.Sleep(work)
		}
		if len(batch) == 0 {
			continue
		}
		if !auto {
			time.Sleep(300 * time.Millisecond)
		}
		if err := reader.CommitMessages(context.Background(), batch...); err != nil {
			log.Print("commit: ", err)
		}
	}
}

// fetch returns the records that arrive within 100 ms, up to 50.
func fetch(reader *kafka.Reader) (batch []kafka.Message) {
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	for len(batch) < 50 {
		m, err := reader.FetchMessage(ctx)
		if err != nil {
			break
		}
		batch = append(batch, m)
	}
	return batch
}
