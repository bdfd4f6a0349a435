package main

import (
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

func TestDoctorDoesNotGuessAKafkaVersionForOtherBrokers(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		versions := kversion.V2_8_0() // as in Redpanda 24.3
		for key, newest := range map[kmsg.Key]int16{kmsg.Produce: 7, kmsg.Fetch: 11, kmsg.ListOffsets: 4, kmsg.Metadata: 8, kmsg.JoinGroup: 6} {
			versions.SetMaxKeyVersion(int16(key), newest)
		}
		for id, want := range map[string]string{"redpanda.0c5e1f6a": "(Redpanda)", "other": "(a Kafka-compatible broker"} {
			_, _, text := runDoctor(t, cmdtest.FakeKafka(t, kfake.ClusterID(id), kfake.MaxVersions(versions)).ListenAddrs()[0])
			if !strings.Contains(text, want) || !strings.Contains(text, "no topic ids") {
				t.Errorf("cluster id %s: %s", id, text)
			}
		}
		if _, _, text := runDoctor(t, cmdtest.FakeKafka(t).ListenAddrs()[0]); strings.Contains(text, "no topic ids") {
			t.Error(text)
		}
	})
}
