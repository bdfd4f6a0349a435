package upstream_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/upstream"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const decisionTenure = 15 * time.Second

// decide calls Decide with a deadline of a few seconds.
func (w *fixture) decide(proposal string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	decision, err := w.client.Decide(ctx, "elections", upstream.Proposal{Value: proposal}, decisionTenure, false)
	return decision.Winner, err
}

func TestFirstProposalWins(t *testing.T) {
	runFixture(t, nil, []string{"127.0.0.1:9092"}, func(w *fixture) {
		w.startCluster(3)
		const candidates = 5
		winners := make(chan string, candidates)
		for i := range candidates {
			go func() {
				winner, err := w.decide(fmt.Sprint("node-", i))
				if err != nil {
					t.Error(err)
				}
				winners <- winner
			}()
		}
		first := <-winners
		for range candidates - 1 {
			if other := <-winners; other != first {
				t.Errorf("two winners: %s and %s", first, other)
			}
		}
		if later, err := w.decide("latecomer"); err != nil || later != first || !strings.HasPrefix(first, "node-") {
			t.Errorf("%s %v, not %s", later, err, first)
		}
	})
}

// When the winner's state is lost, exactly one of the sidecars that notice replaces it, and only after its tenure
// expires.
func TestExactlyOneProposalReplacesDecision(t *testing.T) {
	runFixture(t, nil, []string{"127.0.0.1:9092"}, func(w *fixture) {
		w.startCluster(3)
		last, err := w.decide("first")
		if err != nil {
			t.Fatal(err)
		}
		for round := range 3 {
			for at := range 2 { // during the tenure, then after it
				const candidates = 5
				decisions := make(chan upstream.Decision, candidates)
				for i := range candidates {
					go func() {
						d, err := w.client.Decide(context.Background(), "elections", upstream.Proposal{Value: fmt.Sprint("node-", round, at, i)}, decisionTenure, true)
						if err != nil {
							t.Error(err)
						}
						decisions <- d
					}()
				}
				chosen, winners := 0, map[string]bool{}
				for range candidates {
					d := <-decisions
					winners[d.Winner] = true
					if d.New {
						chosen++
					}
				}
				if chosen != at || len(winners) != 1 || winners[last] == (at == 1) {
					t.Fatalf("round %d, %d: %d new winners after %s: %v", round, at, chosen, last, winners)
				}
				if last, err = w.decide("bystander"); err != nil || !winners[last] {
					t.Fatalf("%s %v, not %v", last, err, winners)
				}
				if at == 0 {
					time.Sleep(decisionTenure)
				}
			}
		}
	})
}

// A winner that calls Decide again after a restart may race with its replacement. Exactly one of them wins.
func TestExpiredDecisionIsContestedAgain(t *testing.T) {
	runFixture(t, nil, []string{"127.0.0.1:9092"}, func(w *fixture) {
		w.startCluster(3)
		ask := func(who string, replace bool) upstream.Decision {
			d, err := w.client.Decide(context.Background(), "elections", upstream.Proposal{Value: who, Note: "from " + who}, decisionTenure, replace)
			if err != nil {
				t.Error(err)
			}
			return d
		}
		if d := ask("first", false); !d.New {
			t.Errorf("%+v", d)
		}
		if d := ask("first", false); d.New || d.Winner != "first" || d.Note != "from first" {
			t.Errorf("won again during the lease: %+v", d)
		}
		for range 20 {
			time.Sleep(decisionTenure)
			other := make(chan upstream.Decision)
			go func() { other <- ask("other", true) }()
			one, two := ask("first", false), <-other
			if one.Winner != two.Winner || one.New == two.New {
				t.Fatalf("%+v, %+v", one, two)
			}
			if one.Winner == "other" { // restore the initial state
				time.Sleep(decisionTenure)
				ask("first", true)
			}
		}
	})
}

func TestDecideRejectsMultiPartitionTopic(t *testing.T) {
	runFixture(t, nil, []string{"127.0.0.1:9092"}, func(w *fixture) {
		w.startCluster(1, kfake.SeedTopics(2, "elections"))
		if winner, err := w.decide("me"); err == nil || !strings.Contains(err.Error(), "2 partitions") {
			t.Errorf("%s %v", winner, err)
		}
	})
}

// Retention may delete any number of records, also between two callers' reads. Two proposals never win within a tenure,
// and one wins afterwards.
func TestDeletedRecordsNeverYieldTwoWinners(t *testing.T) {
	for deleted := range int64(4) {
		runFixture(t, nil, []string{seed}, func(w *fixture) {
			w.startCluster(1)
			wins := func(who string) bool {
				d, err := w.client.Decide(context.Background(), "elections", upstream.Proposal{Value: who}, decisionTenure, true)
				if err != nil {
					t.Fatal(err)
				}
				return d.New
			}
			wins("first")
			wins("loser")
			wins("another loser")
			time.Sleep(decisionTenure)
			if !wins("second") {
				t.Fatal("the first winner was not replaced")
			}
			if err := w.kafka.DeleteRecords("elections", 0, deleted); err != nil {
				t.Fatal(err)
			}
			if wins("third") {
				t.Errorf("%d records deleted: two winners within a lease", deleted)
			}
			time.Sleep(decisionTenure)
			if !wins("fourth") {
				t.Errorf("%d records deleted: no winner after the lease", deleted)
			}
		})
	}
}

// Without the Create ACL, an existing topic is used. If there is none, the error explains how to create it.
func TestDecideUsesExistingTopicWithoutCreateACL(t *testing.T) {
	for _, exists := range []bool{true, false} {
		runFixture(t, nil, []string{"127.0.0.1:9092"}, func(w *fixture) {
			opts := []kfake.Opt{}
			if exists {
				opts = append(opts, kfake.SeedTopics(1, "elections"))
			}
			w.startCluster(1, opts...)
			w.kafka.ControlKey(int16(kmsg.CreateTopics), func(req kmsg.Request) (kmsg.Response, error, bool) {
				resp := req.ResponseKind().(*kmsg.CreateTopicsResponse)
				denied := kmsg.NewCreateTopicsResponseTopic()
				denied.Topic, denied.ErrorCode = "elections", kerr.TopicAuthorizationFailed.Code
				resp.Topics = append(resp.Topics, denied)
				return resp, nil, true
			})
			winner, err := w.decide("me")
			if exists && (winner != "me" || err != nil) || !exists && (err == nil || !strings.Contains(err.Error(), "retention.ms")) {
				t.Errorf("topic exists %v: got %s, %v", exists, winner, err)
			}
		})
	}
}

func TestDecideFailsWhileUpstreamIsDown(t *testing.T) {
	dial := func(context.Context, string, string) (net.Conn, error) { return nil, fmt.Errorf("connection refused") }
	runFixture(t, dial, []string{"127.0.0.1:9092"}, func(w *fixture) {
		if winner, err := w.decide("me"); err == nil || winner != "" {
			t.Errorf("%s %v", winner, err)
		}
	})
}

// Amazon MSK with IAM, and Kafka before 2.8, require a permission on the cluster for idempotent writes.
func TestDecideNeedsNoIdempotentWriteACL(t *testing.T) {
	runFixture(t, nil, []string{seed}, func(w *fixture) {
		w.startCluster(1)
		w.kafka.ControlKey(int16(kmsg.InitProducerID), func(req kmsg.Request) (kmsg.Response, error, bool) {
			w.kafka.KeepControl()
			resp := req.ResponseKind().(*kmsg.InitProducerIDResponse)
			resp.ErrorCode = kerr.ClusterAuthorizationFailed.Code
			return resp, nil, true
		})
		if winner, err := w.decide("me"); winner != "me" || err != nil {
			t.Errorf("got %s, %v", winner, err)
		}
	})
}

// rejectTopics makes the broker reject the topics for which code returns an error code.
func (w *fixture) rejectTopics(code func(kmsg.CreateTopicsRequestTopic) int16) {
	w.kafka.ControlKey(int16(kmsg.CreateTopics), func(req kmsg.Request) (kmsg.Response, error, bool) {
		w.kafka.KeepControl()
		topic, resp := req.(*kmsg.CreateTopicsRequest).Topics[0], req.ResponseKind().(*kmsg.CreateTopicsResponse)
		resp.Topics = []kmsg.CreateTopicsResponseTopic{
			{Topic: topic.Topic, ErrorCode: code(topic), ErrorMessage: new("the broker's reason")},
		}
		if resp.Topics[0].ErrorCode == 0 {
			return nil, nil, false
		}
		return resp, nil, true
	})
}

// Amazon MSK Serverless rejects min.insync.replicas, and a policy may also prescribe the replication factor.
func TestDecideDropsReplicationSettingsThatAreRejected(t *testing.T) {
	for _, rejection := range []*kerr.Error{kerr.InvalidConfig, kerr.PolicyViolation} {
		for _, onlyFactor := range []int16{3, -1} {
			runFixture(t, nil, []string{seed}, func(w *fixture) {
				w.startCluster(3)
				w.rejectTopics(func(topic kmsg.CreateTopicsRequestTopic) int16 {
					isMinISR := func(c kmsg.CreateTopicsRequestTopicConfig) bool { return c.Name == "min.insync.replicas" }
					if topic.ReplicationFactor != onlyFactor || slices.ContainsFunc(topic.Configs, isMinISR) {
						return rejection.Code
					}
					return 0
				})
				if winner, err := w.decide("me"); winner != "me" || err != nil {
					t.Errorf("%s, replication factor %d: got %q, %v", rejection.Message, onlyFactor, winner, err)
				}
			})
		}
	}
}

func TestRejectedTopicErrorHasBrokerMessageAndFix(t *testing.T) {
	for rejection, fix := range map[*kerr.Error]string{
		kerr.PolicyViolation:          "create it yourself",
		kerr.TopicAuthorizationFailed: "grant Create, Read and Write",
		kerr.InvalidTopicException:    "--bootstrap-expect", // Event Hubs rejects a leading underscore
	} {
		runFixture(t, nil, []string{seed}, func(w *fixture) {
			w.startCluster(1)
			w.rejectTopics(func(kmsg.CreateTopicsRequestTopic) int16 { return rejection.Code })
			_, err := w.decide("me")
			if !errors.Is(err, rejection) || strings.Count(err.Error(), "the broker's reason") != 1 ||
				!strings.Contains(err.Error(), fix) {
				t.Errorf("%s: got %v, want the broker's reason and %q", rejection.Message, err, fix)
			}
		})
	}
}
