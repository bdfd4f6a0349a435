//go:build e2e

package migration

import (
	"net"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// Kafka does not describe a KIP-848 group to a login that may not describe one of its members' topics. The sidecars
// must still hand the group over, instead of leaving everyone to wait until their placeholder expires.
func TestDirectConsumerJoinsWithTopicThatSidecarsMayNotDescribe(t *testing.T) {
	t.Parallel()
	const name, directHost = "half-hidden", "127.0.0.2"
	k := rig.SharedKafka(t, lab.Newest)
	s, upstream := rig.StartSidecar(t, k, "--mirror-every", "1h"), rig.NewAdmin(t, k.Addrs())
	rig.CreateTopic(t, k, name, rig.Partitions)
	hidden := rig.CreateTopic(t, k, name+"-secret", 1)

	// A topic that has any ACL is closed to everyone else.
	onlyDirect := kadm.NewACLs().Topics(hidden).ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpAll).
		Allow("User:ANONYMOUS").AllowHosts(directHost)
	_, err := upstream.CreateACLs(rig.Context(t), onlyDirect)
	rig.Check(t, err)

	var reads atomic.Int64
	local := consumeWithKIP848(t, s.Addr(), name, &reads, kgo.ConsumeTopics(name))
	rig.Produce(t, k.Addrs(), name, 0, 100)
	wait.For(t, "the member to read", func() bool { return reads.Load() == 100 })
	rig.WaitClaimed(t, upstream, name, rig.ClusterName(t), s)
	rig.Check(t, local.CommitUncommittedOffsets(rig.Context(t)))

	dialer := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(directHost)}}
	consumeWithKIP848(t, k.Addrs(), name, &reads, kgo.ConsumeTopics(name, hidden), kgo.Dialer(dialer.DialContext))
	rig.WaitOwner(t, s, name, "upstream", "members")
	rig.Produce(t, k.Addrs(), name, 100, 200)
	wait.For(t, "the members to read on", func() bool { return reads.Load() >= 200 })

	// Without a handover, the sidecar would warn that it removes its members.
	if repeated := reads.Load() - 200; repeated > 0 {
		t.Errorf("%d records were read twice", repeated)
	}
	if warnings := rig.GroupWarnings(s, name); len(warnings) > 0 {
		t.Errorf("the sidecar has warned: %q", warnings)
	}
}

// consumeWithKIP848 starts a member that counts its records.
func consumeWithKIP848(t *testing.T, addr, group string, reads *atomic.Int64, options ...kgo.Opt) *kgo.Client {
	var polling sync.WaitGroup
	t.Cleanup(polling.Wait)
	options = append(options, kgo.ConsumerGroup(group), kgo.ServerSideBalancer(), kgo.Balancers(kgo.StickyBalancer()))
	client := rig.NewClient(t, addr, options...)
	polling.Go(func() {
		for t.Context().Err() == nil {
			reads.Add(int64(client.PollFetches(t.Context()).NumRecords()))
		}
	})
	return client
}
