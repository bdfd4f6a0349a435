// Command sarama is the driver for Sarama, which uses one connection per broker for both fetches and group requests.
// See e2e/doc.go for the line protocol.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/IBM/sarama"
)

func main() {
	log.SetFlags(log.Lmicroseconds)
	sarama.Logger = log.New(os.Stderr, "sarama ", log.Lmicroseconds)
	subcommand, bootstrap, topic, rest := os.Args[1], strings.Split(os.Args[2], ","), os.Args[3], os.Args[4:]
	config := sarama.NewConfig()
	config.Metadata.RefreshFrequency = 5 * time.Second
	config.Metadata.Retry.Max = 60
	var err error
	switch subcommand {
	case "produce":
		err = produce(config, bootstrap, topic, rest[0], rest[1])
	case "consume":
		err = consume(config, bootstrap, topic, rest[0], rest[1])
	case "assign":
		err = assign(config, bootstrap, topic, rest[0])
	case "work":
		err = work(config, bootstrap, topic, rest[0], rest[1], rest[2] == "auto")
	case "serve":
		err = serveCopartitioned(bootstrap, topic, rest[0])
	case "copy":
		if err = copyTopic(config, bootstrap, topic, rest[0], rest[1], rest[2], rest[3]); err != nil {
			fmt.Println("fatal", err)
		}
	default:
		err = fmt.Errorf("unknown subcommand %q", subcommand)
	}
	if err != nil {
		log.Fatal(err)
	}
}

func produce(config *sarama.Config, bootstrap []string, topic, from, to string) error {
	config.Producer.Return.Successes = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Retry.Max = 100 // a restarted broker may not lead its partitions yet
	p, err := sarama.NewSyncProducer(bootstrap, config)
	if err != nil {
		return err
	}
	first, _ := strconv.Atoi(from)
	last, _ := strconv.Atoi(to)
	var ms []*sarama.ProducerMessage
	for i := first; i < last; i++ {
		ms = append(ms, &sarama.ProducerMessage{Topic: topic, Key: sarama.StringEncoder("k" + strconv.Itoa(i)),
			Value: sarama.StringEncoder("v" + strconv.Itoa(i))})
	}
	if err := p.SendMessages(ms); err != nil {
		return err
	}
	fmt.Println("produced", len(ms))
	return p.Close()
}

func consume(config *sarama.Config, bootstrap []string, topic, group, mode string) error {
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.Offsets.AutoCommit.Enable = false
	config.Consumer.Return.Errors = true
	config.Consumer.Group.Session.Timeout = 6 * time.Second
	config.Consumer.Group.Heartbeat.Interval = 500 * time.Millisecond
	config.Consumer.Group.Rebalance.Retry.Max = 60
	config.Consumer.Group.Rebalance.Retry.Backoff = 500 * time.Millisecond
	if instance, ok := strings.CutPrefix(mode, "static:"); ok {
		config.Consumer.Group.InstanceId = instance
	}
	g, err := sarama.NewConsumerGroup(bootstrap, group, config)
	if err != nil {
		return err
	}
	go func() {
		for err := range g.Errors() {
			log.Print("error: ", err)
		}
	}()
	ctx, leave := context.WithCancel(context.Background())
	m := &member{topic: topic}
	go m.readCommands(leave)
	for ctx.Err() == nil {
		err := g.Consume(ctx, []string{topic}, m)
		if errors.Is(err, sarama.ErrClosedConsumerGroup) {
			break
		}
		if err != nil {
			log.Print("consume: ", err)
			time.Sleep(200 * time.Millisecond) // sarama leaves the backoff to its caller
		}
	}
	if err := g.Close(); err != nil {
		return err
	}
	fmt.Println("left")
	return nil
}

type member struct {
	topic   string
	session atomic.Value // of sarama.ConsumerGroupSession
}

func (m *member) Setup(s sarama.ConsumerGroupSession) error {
	m.session.Store(s)
	ps := s.Claims()[m.topic]
	slices.Sort(ps)
	fmt.Println(strings.TrimSpace("assigned " + strings.Join(strings.Fields(strings.Trim(fmt.Sprint(ps), "[]")), ",")))
	return nil
}

func (m *member) Cleanup(sarama.ConsumerGroupSession) error {
	fmt.Println("assigned")
	return nil
}

func (m *member) ConsumeClaim(s sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	// Commit does not report failure and gives up after three attempts, so call it periodically. It sends nothing if
	// everything is committed.
	retry := time.NewTicker(time.Second)
	defer retry.Stop()
	for {
		select {
		case <-retry.C:
			s.Commit()
		case r, ok := <-claim.Messages():
			if !ok {
				return nil
			}
			fmt.Println("got", r.Partition, r.Offset, string(r.Key))
			s.MarkMessage(r, "")
			if len(claim.Messages()) > 0 {
				continue // commit once per batch: a commit queues behind the fetch on its connection
			}
			s.Commit()
			fmt.Println("committed")
		case <-s.Context().Done():
			return nil
		}
	}
}

// readCommands reads stdin. The line "show" prints the member id and generation, and any other line calls leave.
func (m *member) readCommands(leave func()) {
	in := bufio.NewScanner(os.Stdin)
	for in.Scan() && in.Text() == "show" {
		if s, ok := m.session.Load().(sarama.ConsumerGroupSession); ok {
			fmt.Println("member", s.MemberID(), s.GenerationID())
		}
	}
	leave()
}
