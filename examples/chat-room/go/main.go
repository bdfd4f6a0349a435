// Command go is a chat client: it sends each line you type and prints other users' messages.
package main

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

const room = "chat-room"

type message struct {
	User    string `json:"user"`
	Message string `json:"message"`
}

func main() {
	log.SetFlags(0)
	if len(os.Args) != 2 {
		log.Fatal("usage: go run . NAME")
	}
	user := os.Args[1]
	server := kgo.SeedBrokers(cmp.Or(os.Getenv("BOOTSTRAP_SERVERS"), "127.0.0.1:19092"))
	ctx, leave := signal.NotifyContext(context.Background(), os.Interrupt)

	admin, err := kadm.NewOptClient(server)
	if err != nil {
		log.Fatal(err)
	}
	if _, err := admin.CreateTopic(ctx, 1, -1, nil, room); err != nil && !errors.Is(err, kerr.TopicAlreadyExists) {
		log.Fatal(err)
	}
	admin.Close()

	client, err := kgo.NewClient(server,
		kgo.DefaultProduceTopic(room),
		kgo.ConsumeTopics(room),
		kgo.ConsumerGroup("chat-"+user), // one group per user, so each has their own offset
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.DisableAutoCommit(),
		kgo.SessionTimeout(6*time.Second),
	)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	fmt.Printf("You are in the room, %s. Type a line to send it, or Ctrl-D to quit.\n", user)
	go func() {
		defer leave()
		for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
			value, _ := json.Marshal(message{user, lines.Text()})
			if err := client.ProduceSync(ctx, &kgo.Record{Value: value}).FirstErr(); err != nil {
				log.Print(err)
			}
		}
	}()

	for ctx.Err() == nil {
		fetches := client.PollFetches(ctx)
		fetches.EachRecord(func(r *kgo.Record) {
			var m message
			if json.Unmarshal(r.Value, &m) == nil && m.User != "" && m.User != user {
				fmt.Printf("%s: %s\n", m.User, m.Message)
			}
		})
		if err := client.CommitUncommittedOffsets(context.Background()); err != nil {
			log.Print(err)
		}
	}
}
