package main

import (
	"context"
	"fmt"
	"log"
	"strconv"
	"strings"
	"time"

	"github.com/IBM/sarama"
)

// copyTopic follows Sarama's exactly_once example, with one producer per owned partition. An abort ends the session,
// because only a new session reads from the committed offsets.
func copyTopic(config *sarama.Config, bootstrap []string, from, to, group, id, size string) error {
	maxRecords, err := strconv.Atoi(size)
	if err != nil {
		return err
	}
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.Offsets.AutoCommit.Enable = false
	config.Consumer.IsolationLevel = sarama.ReadCommitted
	config.Consumer.Group.Session.Timeout = 6 * time.Second
	config.Consumer.Group.Heartbeat.Interval = 500 * time.Millisecond
	g, err := sarama.NewConsumerGroup(bootstrap, group, config)
	if err != nil {
		return err
	}
	ctx, leave := context.WithCancel(context.Background())
	go (&member{}).readCommands(leave)
	c := &copier{bootstrap: bootstrap, to: to, group: group, id: id, maxRecords: maxRecords, fatal: make(chan error, 1)}
	for ctx.Err() == nil {
		if err := g.Consume(ctx, []string{from}, c); err != nil {
			log.Print("consume: ", err)
			time.Sleep(200 * time.Millisecond) // sarama leaves the backoff to its caller
		}
		select {
		case err := <-c.fatal:
			return err
		default:
		}
	}
	if err := g.Close(); err != nil {
		return err
	}
	fmt.Println("left")
	return nil
}

type copier struct {
	bootstrap     []string
	to, group, id string
	maxRecords    int
	fatal         chan error
}

func (c *copier) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (c *copier) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (c *copier) ConsumeClaim(s sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	config := sarama.NewConfig()
	config.Net.MaxOpenRequests = 1
	config.Producer.Idempotent = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Transaction.ID = fmt.Sprintf("%s-%d", c.id, claim.Partition())
	p, err := sarama.NewAsyncProducer(c.bootstrap, config)
	if err != nil {
		log.Print("producer: ", err)
		return err
	}
	go func() {
		for err := range p.Errors() {
			log.Print("produce: ", err)
		}
	}()
	defer p.AsyncClose()
	for {
		select {
		case <-s.Context().Done():
			return nil
		case r, ok := <-claim.Messages():
			if !ok {
				return nil
			}
			rs := []*sarama.ConsumerMessage{r}
			for len(rs) < c.maxRecords && len(claim.Messages()) > 0 {
				rs = append(rs, <-claim.Messages())
			}
			if err := c.transact(p, s, rs); err != nil {
				return err
			}
			fmt.Println("copied", len(rs))
		}
	}
}

func (c *copier) transact(p sarama.AsyncProducer, s sarama.ConsumerGroupSession, rs []*sarama.ConsumerMessage) error {
	if err := p.BeginTxn(); err != nil {
		return err
	}
	for _, r := range rs {
		p.Input() <- &sarama.ProducerMessage{Topic: c.to, Key: sarama.ByteEncoder(r.Key), Value: sarama.ByteEncoder(r.Value)}
	}
	last, member := rs[len(rs)-1], sarama.NewConsumerGroupMetadataFromSession(s, c.group, nil)
	err := c.retryOrAbort(p, func() error { return p.AddMessageToTxnWithGroupMetadata(last, member, nil) })
	if err == nil {
		err = c.retryOrAbort(p, p.CommitTxn)
	}
	return err
}

// retryOrAbort retries step until it succeeds, the transaction has to be aborted, or the error is fatal.
func (c *copier) retryOrAbort(p sarama.AsyncProducer, step func() error) error {
	for {
		err := step()
		if err == nil {
			return nil
		}
		log.Print(err)
		if p.TxnStatus()&sarama.ProducerTxnFlagAbortableError != 0 {
			for p.TxnStatus()&sarama.ProducerTxnFlagFatalError == 0 {
				if p.AbortTxn() == nil {
					fmt.Println("aborted", strings.ReplaceAll(err.Error(), "\n", " "))
					return err
				}
			}
		}
		if p.TxnStatus()&sarama.ProducerTxnFlagFatalError != 0 {
			select {
			case c.fatal <- err:
			default:
			}
			return err
		}
	}
}
