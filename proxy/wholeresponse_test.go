package proxy_test

import (
	"encoding/binary"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/topic"
	"github.com/offset-sidecar/offset-sidecar/internal/bigkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// listBytes is about the size of the list of all topics in withMemoryForTwoLists, which is more than a stream buffers.
const listBytes = 400 << 10

func withMemoryForTwoLists(t *testing.T, test func(*testing.T, func() *client)) {
	memnet.Test(t, func(t *testing.T) {
		kafka := bigkafka.New(t, bigkafka.Size{Brokers: 3, Topics: 900})
		config := bubbleConfig(kafka.Addr())
		config.Topic = topic.New(emptyLog{}, nil, discard, new(tracing.Metrics))
		config.ResponseMemory = 5 * listBytes / 2
		start(t, config)
		test(t, func() *client { return dialPatiently(t, config.Listen) })
	})
}

// askForList sends a request for all topics. The channel is closed when the response starts, and its rest is not read.
func askForList(c *client) (starts chan struct{}, readRest func() error) {
	c.send(1, metadataFor())
	starts = make(chan struct{})
	var size [4]byte
	go func() {
		_, _ = io.ReadFull(c, size[:])
		close(starts)
	}()
	synctest.Wait()
	return starts, func() error {
		<-starts
		_, err := io.CopyN(io.Discard, c, int64(binary.BigEndian.Uint32(size[:])))
		return err
	}
}

func isClosed(c chan struct{}) bool {
	synctest.Wait()
	select {
	case <-c:
		return true
	default:
		return false
	}
}

func TestLargeResponsesTakeTurnsInMemory(t *testing.T) {
	withMemoryForTwoLists(t, func(t *testing.T, connect func() *client) {
		_, readFirst := askForList(connect())
		second, _ := askForList(connect())
		third, readThird := askForList(connect())
		if !isClosed(second) || isClosed(third) {
			t.Fatal("want two responses in memory, and the third at its broker")
		}
		connect().call(metadataFor(bigkafka.Topic(0))) // small responses do not wait

		if err := readFirst(); err != nil || !isClosed(third) {
			t.Fatalf("the third response has not started after the first: %v", err)
		}
		if err := readThird(); err != nil {
			t.Error(err)
		}
	})
}

func TestClientThatStopsReadingKeepsItsMemoryUntilOthersNeedIt(t *testing.T) {
	withMemoryForTwoLists(t, func(t *testing.T, connect func() *client) {
		_, readPaused := askForList(connect())
		time.Sleep(time.Minute)
		if err := readPaused(); err != nil {
			t.Errorf("a paused client was disconnected for nothing: %v", err)
		}

		for range 2 {
			askForList(connect())
		}
		start := time.Now()
		list := connect().call(metadataFor()).(*kmsg.MetadataResponse)
		if took := time.Since(start); len(list.Topics) != 901 || took != 5*time.Second {
			t.Errorf("got %d topics after %v, want all after 5s", len(list.Topics), took)
		}
	})
}

func TestClientsThatLeaveFreeTheirMemory(t *testing.T) {
	withMemoryForTwoLists(t, func(t *testing.T, connect func() *client) {
		clients := []*client{connect(), connect(), connect(), connect()}
		for _, c := range clients {
			askForList(c)
		}
		for _, c := range clients {
			_ = c.Close()
		}
		quickly(t, "a list of all topics", func() { connect().call(metadataFor()) })
	})
}
