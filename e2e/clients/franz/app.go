package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// application is the subcommand "app".
type application struct {
	bootstrap, source, target, group, kind, id string
	partitions                                 []string

	client  *kgo.Client
	session *kgo.GroupTransactSession // nil unless it uses transactions
	slow    atomic.Bool
}

func (a *application) run(ctx context.Context) error {
	if err := a.connect(ctx); err != nil {
		return err
	}
	polling, leave := context.WithCancel(ctx)
	hang := make(chan time.Duration, 1)
	go func() {
		defer leave()
		a.readCommands(hang)
	}()
	for polling.Err() == nil {
		poll := a.client.PollFetches
		if a.session != nil {
			poll = a.session.PollFetches
		}
		if err := a.process(ctx, poll(polling).Records()); err != nil {
			return err
		}
		select {
		case d := <-hang:
			time.Sleep(d)
		default:
		}
		a.client.AllowRebalance()
	}
	a.client.Close()
	return nil
}

// readCommands follows the commands on stdin, and returns at "leave".
func (a *application) readCommands(hang chan<- time.Duration) {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan() && lines.Text() != "leave"; {
		if seconds, err := strconv.Atoi(lines.Text()); err == nil {
			hang <- time.Duration(seconds) * time.Second
		} else {
			a.slow.Store(lines.Text() == "slow")
		}
	}
}

func (a *application) connect(ctx context.Context) (err error) {
	opts := []kgo.Opt{
		kgo.SeedBrokers(a.bootstrap), kgo.DefaultProduceTopic(a.target), kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()),
		kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelWarn, nil)),
	}
	if a.kind == "assign" {
		return a.assign(ctx, opts)
	}
	opts = append(opts, kgo.ConsumerGroup(a.group), kgo.ConsumeTopics(a.source), kgo.DisableAutoCommit())
	if session, err := time.ParseDuration(os.Getenv("E2E_SESSION_MS") + "ms"); err == nil {
		opts = append(opts, kgo.SessionTimeout(session))
	}
	switch a.kind {
	case "eager":
		opts = append(opts, kgo.Balancers(kgo.RangeBalancer()))
	case "kip848":
		opts = append(opts, kgo.ServerSideBalancer())
	case "static":
		opts = append(opts, kgo.Balancers(kgo.RangeBalancer()), kgo.InstanceID(a.id))
	case "transactional":
		if a.session, err = kgo.NewGroupTransactSession(append(opts, kgo.TransactionalID(a.id))...); err == nil {
			a.client = a.session.Client()
			_, _, err = a.client.ProducerID(ctx) // aborts the transaction of its predecessor
		}
		return err
	}
	a.client, err = kgo.NewClient(append(opts, kgo.BlockRebalanceOnPoll())...)
	return err
}

// assign does what assign() does in the other libraries.
func (a *application) assign(ctx context.Context, opts []kgo.Opt) (err error) {
	if a.client, err = kgo.NewClient(opts...); err != nil {
		return err
	}
	committed, err := kadm.NewClient(a.client).FetchOffsets(ctx, a.group)
	for kerr.IsRetriable(err) { // they keep trying too
		committed, err = kadm.NewClient(a.client).FetchOffsets(ctx, a.group)
	}
	starts := map[int32]kgo.Offset{}
	for _, text := range a.partitions {
		p, _ := strconv.Atoi(text)
		starts[int32(p)] = kgo.NewOffset().AtEnd()
		if o, ok := committed.Lookup(a.source, int32(p)); ok {
			starts[int32(p)] = kgo.NewOffset().At(o.At)
		}
	}
	a.client.AddConsumePartitions(map[string]map[int32]kgo.Offset{a.source: starts})
	return err
}

func (a *application) process(ctx context.Context, records []*kgo.Record) error {
	if len(records) == 0 {
		return nil
	}
	var output []*kgo.Record
	var offsets kadm.Offsets
	for _, r := range records {
		fmt.Println("read", time.Now().UnixMicro(), r.Partition, r.Offset)
		output = append(output, kgo.StringRecord(fmt.Sprint(r.Partition, r.Offset)))
		offsets.AddOffset(r.Topic, r.Partition, r.Offset+1, -1)
	}
	if a.slow.Load() {
		time.Sleep(40 * time.Second)
	}
	if a.session != nil {
		if err := a.session.Begin(); err != nil {
			return err
		}
		_, err := a.session.End(ctx, a.session.ProduceSync(ctx, output...).FirstErr() == nil)
		return err
	}
	err := a.client.ProduceSync(ctx, output...).FirstErr()
	switch {
	case err != nil:
		return err
	case a.kind == "assign":
		err = kadm.NewClient(a.client).CommitAllOffsets(ctx, a.group, offsets)
	default:
		err = a.client.CommitRecords(ctx, records...)
	}
	if err != nil {
		log.Print("refused ", err)
	}
	return nil
}
