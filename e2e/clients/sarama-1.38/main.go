// Command sarama-1.38 drives the last Shopify release of sarama with the line protocol of e2e/doc.go. It commits with
// OffsetCommit v1 and does not report failed commits. It is a separate module to keep that version out of the sidecar's
// go.mod.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/Shopify/sarama"
)

func main() {
	sarama.Logger = log.New(os.Stderr, "sarama ", log.Lmicroseconds)
	verb, bootstrap, topic, rest := os.Args[1], strings.Split(os.Args[2], ","), os.Args[3], os.Args[4:]
	config := sarama.NewConfig()
	config.Metadata.RefreshFrequency = 5 * time.Second
	config.Metadata.Retry.Max = 60
	err := fmt.Errorf("unknown verb %q", verb)
	switch verb {
	case "produce":
		err = produce(config, bootstrap, topic, rest[0], rest[1])
	case "consume":
		err = consume(config, bootstrap, topic, rest[0])
	}
	if err != nil {
		log.Fatal(err)
	}
}

func produce(config *sarama.Config, bootstrap []string, topic, from, to string) error {
	config.Producer.Return.Successes = true
	config.Producer.Retry.Max = 100 // a restarted broker may not lead its partitions yet
	producer, err := sarama.NewSyncProducer(bootstrap, config)
	if err != nil {
		return err
	}
	first, _ := strconv.Atoi(from)
	end, _ := strconv.Atoi(to)
	var messages []*sarama.ProducerMessage
	for i := first; i < end; i++ {
		messages = append(messages, &sarama.ProducerMessage{
			Topic: topic, Key: sarama.StringEncoder(fmt.Sprint("k", i)), Value: sarama.StringEncoder(fmt.Sprint("v", i)),
		})
	}
	if err := producer.SendMessages(messages); err != nil {
		return err
	}
	fmt.Println("produced", len(messages))
	return producer.Close()
}

func consume(config *sarama.Config, bootstrap []string, topic, groupID string) error {
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.Offsets.AutoCommit.Interval = 200 * time.Millisecond
	config.Consumer.Group.Session.Timeout = 6 * time.Second
	config.Consumer.Group.Heartbeat.Interval = 500 * time.Millisecond
	config.Consumer.Group.Rebalance.Retry.Backoff = 500 * time.Millisecond
	group, err := sarama.NewConsumerGroup(bootstrap, groupID, config)
	if err != nil {
		return err
	}
	ctx, leave := context.WithCancel(context.Background())
	defer leave()
	go func() {
		bufio.NewScanner(os.Stdin).Scan()
		leave()
	}()
	for ctx.Err() == nil {
		if err := group.Consume(ctx, []string{topic}, handler{topic}); err != nil {
			log.Print("consume: ", err)
			time.Sleep(200 * time.Millisecond) // sarama leaves the backoff to its caller
		}
	}
	if err := group.Close(); err != nil {
		return err
	}
	fmt.Println("left")
	return nil
}

type handler struct{ topic string }

func (h handler) Setup(s sarama.ConsumerGroupSession) error {
	partitions := strings.Fields(strings.Trim(fmt.Sprint(s.Claims()[h.topic]), "[]"))
	fmt.Println(strings.TrimSpace("assigned " + strings.Join(partitions, ",")))
	return nil
}

func (handler) Cleanup(sarama.ConsumerGroupSession) error {
	fmt.Println("assigned")
	return nil
}

func (handler) ConsumeClaim(s sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for m := range claim.Messages() {
		fmt.Println("got", m.Partition, m.Offset, string(m.Key))
		s.MarkMessage(m, "")
	}
	return nil
}
