// Counter is the application of the Kubernetes tests. It reads a topic in a consumer group, and reports every record
// that it has processed before it commits.
//
//	KAFKA_BOOTSTRAP_SERVERS=kafka:9092 counter -topic orders -group orders [-report processed] [-for 10s]
//
// It prints "got PARTITION OFFSET KEY" for each record. With -report it also writes a record to that topic, which
// outlives the pod: the key is the processed record's, and the value is the pod's name. On SIGTERM it finishes the
// current poll and leaves the group, unless -on-term says otherwise. SIGUSR1 makes it hang at the next record, and
// SIGUSR2 makes it take a second for each.
package main

import (
	"context"
	"errors"
	"flag"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	topic := flag.String("topic", "orders", "the topic to read")
	group := flag.String("group", "orders", "the consumer group")
	report := flag.String("report", "", "the topic to which processed records are reported")
	duration := flag.Duration("for", 0, "exit this long after the first record; 0 means never")
	session := flag.Duration("session-timeout", 45*time.Second, "the group's session timeout")
	rebalance := flag.Duration("rebalance-timeout", time.Minute, "the group's rebalance timeout")
	onTerm := flag.String("on-term", "leave", "what to do on SIGTERM: leave, exit, fail or ignore")
	crashAfter := flag.Int("crash-after", 0, "exit with 1, without a commit, after this many records; 0 means never")
	isFixed := flag.Bool("fixed-brokers", false, "ignore the variable, as if the brokers' address were in the image")
	usesRange := flag.Bool("range", false, "use the range assignor, which the default one cannot share a group with")
	flag.Parse()
	log.SetFlags(log.Ltime | log.Lmicroseconds)
	log.SetOutput(os.Stdout)

	pod, err := os.Hostname()
	if err != nil {
		log.Fatal(err)
	}
	login, err := loginOptions()
	if err != nil {
		log.Fatal(err)
	}
	brokers := os.Getenv("KAFKA_BOOTSTRAP_SERVERS")
	if *isFixed {
		brokers = "kafka.default:9092"
	}
	balancer := kgo.CooperativeStickyBalancer()
	if *usesRange {
		balancer = kgo.RangeBalancer()
	}
	client, err := kgo.NewClient(append(login,
		kgo.Balancers(balancer),
		kgo.SeedBrokers(strings.Split(brokers, ",")...),
		kgo.ClientID(pod),
		kgo.ConsumerGroup(*group),
		kgo.ConsumeTopics(*topic),
		kgo.SessionTimeout(*session),
		kgo.RebalanceTimeout(*rebalance),
		kgo.DisableAutoCommit(),
		kgo.BlockRebalanceOnPoll(),
		kgo.OnPartitionsAssigned(logPartitions("assigned")),
		kgo.OnPartitionsRevoked(logPartitions("revoked")),
		kgo.OnPartitionsLost(logPartitions("lost")),
	)...)
	if err != nil {
		log.Fatal(err)
	}
	if *onTerm != "exit" {
		defer client.CloseAllowingRebalance()
	}

	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	if *onTerm == "ignore" {
		signal.Ignore(syscall.SIGTERM)
	}
	if *onTerm == "fail" {
		defer log.Fatal("cannot flush")
	}
	hang, slow := make(chan os.Signal, 1), make(chan os.Signal, 1)
	signal.Notify(hang, syscall.SIGUSR1)
	signal.Notify(slow, syscall.SIGUSR2)
	log.Print("started")
	processed := 0
	for first := true; ctx.Err() == nil; client.AllowRebalance() {
		fetches := client.PollRecords(ctx, len(slow)) // one record, or no limit
		if len(hang) > 0 {
			select {}
		} else if len(slow) > 0 {
			time.Sleep(time.Second)
		}
		if err := fetches.Err(); errors.Is(err, kerr.InconsistentGroupProtocol) {
			log.Fatal("join: ", err) // as a Java consumer would
		} else if err != nil && ctx.Err() == nil {
			log.Print("fetch: ", err)
		}
		if fetches.NumRecords() == 0 {
			continue
		}
		if first && *duration > 0 {
			time.AfterFunc(*duration, stop)
		}
		first = false
		var reports []*kgo.Record
		for r := range fetches.RecordsAll() {
			log.Printf("got %d %d %s", r.Partition, r.Offset, r.Value)
			processed++
			if processed == *crashAfter {
				log.Fatal("cannot parse the record")
			}
			reports = append(reports, &kgo.Record{Topic: *report, Key: r.Value, Value: []byte(pod)})
		}
		if *report != "" {
			if err := client.ProduceSync(context.Background(), reports...).FirstErr(); err != nil {
				log.Fatal("report: ", err)
			}
		}
		if err := client.CommitUncommittedOffsets(context.Background()); err != nil {
			log.Print("commit: ", err)
		}
	}
}

func logPartitions(event string) func(context.Context, *kgo.Client, map[string][]int32) {
	return func(_ context.Context, _ *kgo.Client, partitions map[string][]int32) {
		log.Println(event, partitions)
	}
}
