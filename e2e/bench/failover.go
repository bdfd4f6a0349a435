package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

const failoverTrials = 5

// failover measures the time from killing a group's coordinator to the next successful commit: with three Kafka
// brokers that have the default timeouts, and with three sidecars, for a client of one that survives.
func (b *bench) failover() error {
	direct, err := kafkaFailovers()
	if err != nil {
		return fmt.Errorf("without sidecars: %w", err)
	}
	proxied, err := b.sidecarFailovers()
	if err != nil {
		return err
	}
	for i, label := range []string{"coordinator killed, shortest pause", "  p50", "  longest"} {
		q := float64(i) / 2
		row(label, quantile(direct, q).Round(time.Millisecond).String(),
			quantile(proxied, q).Round(time.Millisecond).String(), "")
	}
	return nil
}

func kafkaFailovers() ([]time.Duration, error) {
	dir, err := lab.TempDir("failover")
	if err != nil {
		return nil, err
	}
	k, err := lab.StartKafka(lab.KafkaConfig{Dir: dir, Brokers: 3, Defaults: true})
	if err != nil {
		return nil, err
	}
	defer k.Stop()
	if err := (&bench{kafka: k}).createTopic("failover", 1); err != nil {
		return nil, err
	}
	var pauses []time.Duration
	for range failoverTrials {
		pause, err := commitPause(k.Addrs(), func(admin *kadm.Client) error {
			coordinator := admin.FindGroupCoordinators(context.Background(), "failover")["failover"]
			if coordinator.Err == nil {
				k.Brokers[coordinator.NodeID-1].Kill()
			}
			return coordinator.Err
		})
		if err == nil {
			err = k.Restore()
		}
		if err != nil {
			return nil, err
		}
		pauses = append(pauses, pause)
	}
	return pauses, nil
}

func (b *bench) sidecarFailovers() ([]time.Duration, error) {
	if err := b.createTopic("failover", 1); err != nil {
		return nil, err
	}
	cluster, err := lab.NewCluster("failover", b.kafka.Addrs(), 3, 3)
	if err != nil {
		return nil, err
	}
	defer cluster.Kill()
	if err := cluster.Up(3); err != nil {
		return nil, err
	}
	var pauses []time.Duration
	for range failoverTrials {
		active, err := cluster.Active()
		if err != nil {
			return nil, err
		}
		other := cluster.Sidecars[0]
		if other == active {
			other = cluster.Sidecars[1]
		}
		pause, err := commitPause(other.Addr(), func(*kadm.Client) error { active.Kill(); return nil })
		if err == nil {
			err = errors.Join(active.Up(), cluster.WaitSettled(3))
		}
		if err != nil {
			return nil, err
		}
		pauses = append(pauses, pause)
	}
	return pauses, nil
}

// commitPause commits, calls kill, and returns how long it takes from then until another commit succeeds. It retries
// every 10 to 20 ms, so that a client's backoff does not count.
func commitPause(bootstrap string, kill func(*kadm.Client) error) (time.Duration, error) {
	client, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(bootstrap, ",")...),
		kgo.RetryBackoffFn(func(int) time.Duration { return 10 * time.Millisecond }))
	if err != nil {
		return 0, err
	}
	defer client.Close()
	admin := kadm.NewClient(client)
	var offsets kadm.Offsets
	offsets.AddOffset("failover", 0, 0, -1)
	commit := func() error { return admin.CommitAllOffsets(context.Background(), "failover", offsets) }
	if err := wait.Until(commit); err != nil {
		return 0, err
	}
	time.Sleep(5 * time.Second) // for a restarted replica to be in sync
	start := time.Now()
	if err := kill(admin); err != nil {
		return 0, err
	}
	return timeUntil(start, commit)
}
