//go:build e2e

package e2e

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// TestAConsumerGroupMovesWhileItReads: a group that has the consumer protocol at Kafka stays there while its members go behind a
// sidecar. It is taken over, its positions are mirrored, and it is given back. No member ends, and no record is left out.
func TestAConsumerGroupMovesWhileItReads(t *testing.T) {
	k := kafka(t, lab.Newest, 1)
	s := sidecar(t, k, mirroring...)
	there := admin(t, k.Addrs())
	together(t, "moves", crews(t, k, speakers(), k.Addrs(), "consumer-moves"), func(t *testing.T, g *crew) {
		g.a = g.join(t)
		g.more(t, false)
		g.b = g.joinAs(t, g.client, s.Addr())
		g.rests(t, "consumer", g.a, g.b) // as Kafka itself says
		g.more(t, false)

		g.flows(t, k, func() {
			binary, err := lab.Binary()
			check(t, err)
			adopt := background(t, "adopt", exec.Command(binary, "adopt", g.group, "--execute", "--bootstrap", s.Addr()))
			_, err = adopt.Line(0, patience, func(line string) bool { return strings.Contains(line, "waits for") })
			check(t, err)
			g.a.leaves(t) // the last that goes past the sidecar
			g.a = g.joinAs(t, speakers()["franz-go"], s.Addr())
			ends(t, adopt, 0)
			g.lookThrough(t, s.Addr())
			g.rests(t, "consumer", g.a, g.b)
		})
		claimed(t, there, g.group, "default", s)
		caughtUp(t, there, g.group, g.topic, patience)

		g.flows(t, k, func() {
			command(t, []string{"handover", g.group, "--execute", "--bootstrap", s.Addr()})
			g.lookThrough(t, k.Addrs())
			g.rests(t, "consumer", g.a, g.b)
		})
	})
}

// TestAMemberOfTheConsumerProtocolCopiesExactlyOnce: its group begins here, and goes to Kafka with the first transaction.
func TestAMemberOfTheConsumerProtocolCopiesExactlyOnce(t *testing.T) {
	const many = 500
	k := kafka(t, lab.Newest, 1)
	s := sidecar(t, k)
	together(t, "copy", speakers(), func(t *testing.T, c client) {
		g := newCopying(t, k, c, s.Addr(), "consumer-copy-"+c.name)
		produce(t, k.Addrs(), g.from, 0, many)
		g.join(t, "50")
		caughtUp(t, admin(t, s.Addr()), g.group, g.from, 60*time.Second)
		g.leave(t)
		onceEach(t, k.Addrs(), g.to, many)
		if kind := kindOf(t, franz(t, k.Addrs()), g.group); kind != "consumer" {
			t.Errorf("Kafka has the group as %q", kind)
		}
	})
}

// TestLifeWithTheConsumerProtocolOnOldKafka: that Kafka has topic ids, which is all that it takes. It cannot be given the group.
func TestLifeWithTheConsumerProtocolOnOldKafka(t *testing.T) {
	k := kafka(t, lab.Oldest, 1)
	s := sidecar(t, k, mirroring...)
	together(t, "old", crews(t, k, speakers(), s.Addr(), "consumer-life-old"), func(t *testing.T, g *crew) {
		// After a pattern clients ask for their topics by id, which that Kafka does not know.
		g.a, g.b = g.joinByPattern(t, g.addr), g.joinAs(t, speakers()["franz-go"], g.addr)
		before := g.rests(t, "consumer", g.a, g.b)
		g.more(t, false)
		caughtUp(t, admin(t, k.Addrs()), g.group, g.topic, patience)
		for _, execute := range []string{"--execute=false", "--execute"} {
			out, err := tryCommand(t, "handover", g.group, execute, "--bootstrap", s.Addr())
			if err == nil {
				t.Errorf("%s: the group may go to a Kafka that cannot serve it", execute)
			}
			says(t, out, "group.protocol=consumer, which your Kafka does not serve")
		}
		g.stays(t, before, "consumer", g.a, g.b)
	})
}

// showsConsumers says whether a sidecar shows both requests of the consumer protocol. One alone is an error.
func showsConsumers(t *testing.T, s *lab.Sidecar) (bool, error) {
	t.Helper()
	r := dialRaw(t, s.Addr())
	defer r.Close()
	resp, err := r.ask(kmsg.NewPtrApiVersionsRequest(), 10*time.Second)
	if err != nil {
		return false, err
	}
	keys := slices.DeleteFunc(resp.(*kmsg.ApiVersionsResponse).ApiKeys, func(k kmsg.ApiVersionsResponseApiKey) bool {
		return k.ApiKey != int16(kmsg.ConsumerGroupHeartbeat) && k.ApiKey != int16(kmsg.ConsumerGroupDescribe)
	})
	if len(keys) == 1 {
		return false, fmt.Errorf("it shows only the key %d", keys[0].ApiKey)
	}
	return len(keys) == 2, nil
}

// TestAHiddenConsumerProtocolIsSaidAtOnce: Java and librdkafka end with an error, and do not wait in silence. franz-go takes the
// classic protocol.
func TestAHiddenConsumerProtocolIsSaidAtOnce(t *testing.T) {
	k := kafka(t, lab.Newest, 1)
	s := sidecar(t, k, "--group-protocols", "classic")
	if shows, err := showsConsumers(t, s); shows || err != nil {
		t.Errorf("it shows the protocol (%v)", err)
	}
	name := topic(t, k, "hidden-protocol", partitions)
	together(t, "hidden", speakers(), func(t *testing.T, c client) {
		l := &life{client: c, addr: s.Addr(), topic: name, group: "hidden-protocol-" + c.name, adm: admin(t, s.Addr())}
		t.Cleanup(l.end)
		l.a = l.join(t)
		if c.name == "franz-go" {
			l.more(t, false)
			return
		}
		_, err := l.a.Wait(patience)
		check(t, err)
		says(t, said(l.a), map[string]string{"java": "Set group.protocol=classic", "librdkafka": "API version not supported"}[c.name])
	})
}
