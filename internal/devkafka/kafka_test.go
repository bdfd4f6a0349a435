package devkafka_test

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"syscall"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// kfake panics on an unknown key, which would crash dev.
func TestEmbeddedKafkaSurvivesUnknownAPIKey(t *testing.T) {
	k := cmdtest.Kafka(t, "", devkafka.DataLimit)
	for _, head := range [][]byte{
		{0, 0, 0, 10, 0x27, 0x0f, 0, 0, 0, 0, 0, 1, 0xff, 0xff},             // api key 9999
		{0x7f, 0xff, 0xff, 0xff, 0, 3, 0, 0},                                // 2 GiB
		{0, 0, 0, 2, 0, 3},                                                  // shorter than a header
		binary.BigEndian.AppendUint64([]byte("GET / HTTP/1.1\r\n\r\n"), 77), // not Kafka at all
	} {
		c, err := net.Dial("tcp", k.Addrs()[0])
		if err != nil {
			t.Fatal(err)
		}
		if _, err := c.Write(head); err != nil {
			t.Fatal(err)
		}
		if _, err := io.ReadAll(c); err != nil && !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("% x: %v", head, err)
		}
		c.Close()
	}
	if err := cmdtest.Client(t, k.Addrs()[0]).Ping(context.Background()); err != nil {
		t.Errorf("the broker no longer responds: %v", err)
	}
}

// Only the API versions that the Java admin client cannot parse are hidden.
func TestEmbeddedKafkaHidesResponsesJavaCannotParse(t *testing.T) {
	k := cmdtest.Kafka(t, "", devkafka.DataLimit)
	response, err := kmsg.NewPtrApiVersionsRequest().RequestWith(context.Background(), cmdtest.Client(t, k.Addrs()[0]))
	if err != nil {
		t.Fatal(err)
	}
	for _, key := range response.ApiKeys {
		switch kmsg.Key(key.ApiKey) {
		case kmsg.CreateTopics:
			if key.MaxVersion > 4 {
				t.Errorf("CreateTopics %d: its configs are null", key.MaxVersion)
			}
		case kmsg.DescribeTopicPartitions:
			t.Error("DescribeTopicPartitions: its eligible leader replicas are null")
		}
	}
	if len(response.ApiKeys) < 50 {
		t.Errorf("only %d API keys are advertised", len(response.ApiKeys))
	}
}
