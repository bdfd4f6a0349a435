// Command franz is the driver for franz-go. See e2e/doc.go for the line protocol.
package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	log.SetFlags(log.Lmicroseconds)
	subcommand, bootstrap, topic, rest := os.Args[1], os.Args[2], os.Args[3], os.Args[4:]
	var err error
	switch subcommand {
	case "produce":
		err = produce(bootstrap, topic, rest[0], rest[1])
	case "consume":
		err = consume(bootstrap, topic, rest[0], rest[1])
	case "work":
		err = work(bootstrap, topic, rest[0], rest[1], rest[2] == "auto")
	case "serve":
		err = serve(bootstrap, topic, rest[0], rest[1])
	case "app":
		a := application{
			bootstrap: bootstrap, source: topic, target: rest[0], group: rest[1], kind: rest[2], id: rest[3], partitions: rest[4:],
		}
		err = a.run(context.Background())
	case "transact":
		err = transact(bootstrap, topic, rest[0])
	case "copy":
		if err = copyTopic(bootstrap, topic, rest[0], rest[1], rest[2], rest[3], strings.Join(rest[4:], "")); err != nil {
			fmt.Println("fatal", err)
		}
	default:
		err = fmt.Errorf("unknown subcommand %q", subcommand)
	}
	if err != nil {
		log.Fatal(err)
	}
}

func options(bootstrap string) []kgo.Opt {
	return []kgo.Opt{
		kgo.SeedBrokers(strings.Split(bootstrap, ",")...),
		kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelWarn, nil)),
		kgo.MetadataMaxAge(5 * time.Second),
		kgo.ClientID(cmp.Or(os.Getenv("E2E_CLIENT_ID"), "kgo")),
	}
}

func produce(bootstrap, topic, from, to string) error {
	cl, err := kgo.NewClient(options(bootstrap)...)
	if err != nil {
		return err
	}
	defer cl.Close()
	first, _ := strconv.Atoi(from)
	last, _ := strconv.Atoi(to)
	var rs []*kgo.Record
	for i := first; i < last; i++ {
		rs = append(rs, &kgo.Record{Topic: topic, Key: fmt.Appendf(nil, "k%d", i), Value: fmt.Appendf(nil, "v%d", i)})
	}
	if err := cl.ProduceSync(context.Background(), rs...).FirstErr(); err != nil {
		return err
	}
	fmt.Println("produced", len(rs))
	return nil
}

// owned tracks the member's partitions, because kgo reports only changes and the driver prints the whole assignment.
type owned struct {
	sync.Mutex
	partitions []int32
}

func (o *owned) onChange(topic string, add bool) func(context.Context, *kgo.Client, map[string][]int32) {
	return func(_ context.Context, _ *kgo.Client, ps map[string][]int32) {
		o.Lock()
		defer o.Unlock()
		for name, partitions := range ps {
			for _, p := range partitions {
				fmt.Printf("%s %d %s/%d\n", map[bool]string{true: "gains", false: "loses"}[add],
					time.Now().UnixMicro(), name, p)
			}
		}
		for _, p := range ps[topic] {
			o.partitions = slices.DeleteFunc(o.partitions, func(q int32) bool { return q == p })
			if add {
				o.partitions = append(o.partitions, p)
			}
		}
		slices.Sort(o.partitions)
		fmt.Println(strings.TrimSpace("assigned " + strings.Join(strings.Fields(strings.Trim(fmt.Sprint(o.partitions),
			"[]")), ",")))
	}
}

func consume(bootstrap, topic, group, mode string) error {
	var assignment owned
	balancer := kgo.RangeBalancer()
	opts := options(bootstrap)
	if mode == "cooperative" {
		balancer = kgo.CooperativeStickyBalancer()
	}
	if strings.HasPrefix(mode, "kip848") {
		balancer, opts = kgo.StickyBalancer(), append(opts, kgo.ServerSideBalancer()) // requests the uniform assignor
	}
	if _, instance, ok := strings.Cut(mode, ":"); ok {
		opts = append(opts, kgo.InstanceID(instance), kgo.ConnIdleTimeout(time.Second))
	}
	if strings.HasPrefix(topic, "^") {
		opts = append(opts, kgo.ConsumeRegex())
	}
	session, err := time.ParseDuration(cmp.Or(os.Getenv("E2E_SESSION_MS"), "6000") + "ms")
	if err != nil {
		return err
	}
	cl, err := kgo.NewClient(append(opts,
		kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.Balancers(balancer),
		kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll(),
		kgo.FetchMaxWait(time.Second), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.SessionTimeout(session), kgo.HeartbeatInterval(500*time.Millisecond),
		kgo.OnPartitionsAssigned(assignment.onChange(topic, true)),
		kgo.OnPartitionsRevoked(assignment.onChange(topic, false)), kgo.OnPartitionsLost(assignment.onChange(topic, false)),
	)...)
	if err != nil {
		return err
	}
	ctx, leave := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	go readCommands(cl, leave)
	for ctx.Err() == nil {
		fetches := cl.PollFetches(ctx)
		fetches.EachError(func(t string, p int32, err error) {
			if !errors.Is(err, context.Canceled) {
				log.Printf("fetch %s/%d: %v", t, p, err)
			}
		})
		fetches.EachRecord(func(r *kgo.Record) { fmt.Println("got", r.Partition, r.Offset, string(r.Key)) })
		if fetches.NumRecords() > 0 {
			if err := cl.CommitUncommittedOffsets(context.Background()); err != nil {
				log.Print("commit: ", err)
			} else {
				fmt.Println("committed")
			}
		}
		cl.AllowRebalance()
	}
	cl.CloseAllowingRebalance()
	fmt.Println("left")
	return nil
}

// readCommands reads stdin. The line "show" prints the member id and generation, and any other line calls leave.
func readCommands(cl *kgo.Client, leave func()) {
	in := bufio.NewScanner(os.Stdin)
	for in.Scan() && in.Text() == "show" {
		id, generation := cl.GroupMetadata()
		fmt.Println("member", id, generation)
	}
	leave()
}

// transact commits and aborts a transaction without offsets, and then tries the group's first one with offsets, which
// the test expects to fail.
func transact(bootstrap, topic, group string) error {
	sess, err := kgo.NewGroupTransactSession(append(options(bootstrap),
		kgo.TransactionalID("franz-"+topic), kgo.ConsumerGroup(group),
		kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.DefaultProduceTopic(topic),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))...)
	if err != nil {
		return err
	}
	defer sess.Close()
	cl, err := kgo.NewClient(append(options(bootstrap), kgo.TransactionalID("franz-plain-"+topic),
		kgo.DefaultProduceTopic(topic))...)
	if err != nil {
		return err
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	for _, try := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort} {
		end := map[kgo.TransactionEndTry]string{kgo.TryCommit: "commit", kgo.TryAbort: "abort"}[try]
		if err := cl.BeginTransaction(); err != nil {
			return err
		}
		for i := range 10 {
			if err := cl.ProduceSync(ctx, kgo.KeyStringRecord(end+strconv.Itoa(i), end)).FirstErr(); err != nil {
				return err
			}
		}
		if err := cl.EndTransaction(ctx, try); err != nil {
			return err
		}
		fmt.Println(end, "ended")
	}
	for n := 0; n < 10; {
		fetches := sess.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		fetches.EachRecord(func(r *kgo.Record) { n++; fmt.Println("got", r.Partition, r.Offset, string(r.Key)) })
	}
	if err := sess.Begin(); err != nil {
		return err
	}
	sess.Produce(ctx, kgo.KeyStringRecord("lost", "lost"), nil)
	committed, err := sess.End(ctx, kgo.TryCommit)
	fmt.Println("offsets", committed, err)
	return nil
}

// copyTopic follows franz-go's example for transactions. The session decides which errors are fatal.
func copyTopic(bootstrap, from, to, group, id, size, mode string) error {
	maxRecords, err := strconv.Atoi(size)
	if err != nil {
		return err
	}
	opts := options(bootstrap)
	switch mode {
	case "kip848":
		opts = append(opts, kgo.ServerSideBalancer())
	case "eager":
		opts = append(opts, kgo.Balancers(kgo.RangeBalancer()))
	}
	sess, err := kgo.NewGroupTransactSession(append(opts, kgo.TransactionalID(id), kgo.ConsumerGroup(group),
		kgo.ConsumeTopics(from), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.DefaultProduceTopic(to), kgo.FetchMaxWait(time.Second),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.SessionTimeout(6*time.Second),
		kgo.HeartbeatInterval(500*time.Millisecond),
		kgo.MetadataMinAge(100*time.Millisecond))...) // otherwise a retried batch waits up to 5s
	if err != nil {
		return err
	}
	ctx, leave := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	go readCommands(sess.Client(), leave)
	// Abort any transaction that the previous process left open. kgo would do so only at the first record, but the open
	// transaction blocks that record until it times out.
	for ctx.Err() == nil {
		if _, _, err = sess.Client().ProducerID(ctx); err == nil {
			break
		}
		time.Sleep(time.Second)
	}
	for {
		fetches := sess.PollRecords(ctx, maxRecords)
		if ctx.Err() != nil {
			break
		}
		fetches.EachError(func(t string, p int32, err error) { log.Printf("fetch %s/%d: %v", t, p, err) })
		if fetches.NumRecords() == 0 {
			continue
		}
		if err := sess.Begin(); err != nil {
			return err
		}
		failed := kgo.AbortingFirstErrPromise(sess.Client())
		fetches.EachRecord(func(r *kgo.Record) {
			sess.Produce(context.Background(), &kgo.Record{Key: r.Key, Value: r.Value}, failed.Promise())
		})
		produceErr := failed.Err()
		committed, err := sess.End(context.Background(), produceErr == nil)
		switch {
		case err != nil:
			return err
		case committed:
			fmt.Println("copied", fetches.NumRecords())
		default:
			fmt.Println("aborted", produceErr)
		}
	}
	sess.Close()
	fmt.Println("left")
	return nil
}
