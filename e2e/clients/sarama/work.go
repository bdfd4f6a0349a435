package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/IBM/sarama"
)

func work(config *sarama.Config, bootstrap []string, topic, group, mode string, auto bool) error {
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	if os.Getenv("E2E_RESET") == "latest" {
		config.Consumer.Offsets.Initial = sarama.OffsetNewest
	}
	config.Consumer.Offsets.AutoCommit.Enable = auto
	if mode == "cooperative" {
		config.Consumer.Group.Rebalance.GroupStrategies = []sarama.BalanceStrategy{
			sarama.NewBalanceStrategyCooperativeSticky(),
		}
	}
	g, err := sarama.NewConsumerGroup(bootstrap, group, config)
	if err != nil {
		return err
	}
	for {
		if err := g.Consume(context.Background(), []string{topic}, worker{auto}); err != nil {
			log.Print("consume: ", err)
			time.Sleep(200 * time.Millisecond)
		}
	}
}

type worker struct{ auto bool }

func (worker) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (worker) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (w worker) ConsumeClaim(s sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	batch := 0
	for r := range claim.Messages() {
		if s.Context().Err() != nil {
			break
		}
		fmt.Println("read", time.Now().UnixMicro(), r.Partition, r.Offset)
		switch string(r.Value) {
		case "crash":
			os.Exit(1)
		case "hang":
			time.Sleep(time.Hour)
		}
		if string(r.Value) != "instant" {
			time.Sleep(10 * time.Millisecond)
		}
		s.MarkMessage(r, "")
		if batch++; !w.auto && (batch == 50 || len(claim.Messages()) == 0) {
			time.Sleep(300 * time.Millisecond)
			s.Commit()
			batch = 0
		}
	}
	return nil
}
