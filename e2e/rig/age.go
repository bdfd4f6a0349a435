package rig

import (
	"crypto/rand"
	"encoding/base64"
	"errors"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

// GrowLog adds some MiB to the sidecars' log, with commits of a group in a topic's first partitions. One MiB stands for
// about 6,000 ordinary commits. The offset stays at 0, so that these take no room in the history.
func GrowLog(t *testing.T, addr, group, topic string, partitions int32, mebibytes int) {
	t.Helper()
	admin := NewAdmin(t, addr)
	noise := make([]byte, 3000)
	for written := 0; written < mebibytes<<20; {
		var offsets kadm.Offsets
		for partition := range partitions {
			_, _ = rand.Read(noise)
			metadata := base64.StdEncoding.EncodeToString(noise)
			offsets.Add(kadm.Offset{Topic: topic, Partition: partition, LeaderEpoch: -1, Metadata: metadata})
			written += len(metadata)
		}
		wait.NoError(t, func() error { return admin.CommitAllOffsets(Context(t), group, offsets) })
	}
}

// HideTopic denies everything on a topic, and waits until that is in effect.
func HideTopic(t *testing.T, k *lab.Kafka, topic string) {
	t.Helper()
	rule := kadm.NewACLs().Topics(topic).ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpAll).
		Deny("User:ANONYMOUS").DenyHosts()
	_, err := NewAdmin(t, k.Addrs()).CreateACLs(Context(t), rule)
	Check(t, err)

	wait.For(t, "the topic to be hidden", func() bool {
		metadata, err := FetchMetadata(k.Brokers[0].Addr(), topic)
		if err == nil {
			err = kerr.ErrorForCode(metadata.Topics[0].ErrorCode)
		}
		return errors.Is(err, kerr.TopicAuthorizationFailed)
	})
}
