//go:build e2e

package e2e

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

// mirrorDefault is --mirror-every as it comes.
const mirrorDefault = 5 * time.Second

// kinds are the Kafkas that groups move between and a sidecar, by their names here. They differ in who coordinates a group
// there, and in what is said of it.
var kinds = []struct {
	name  string
	kafka lab.KafkaConfig
}{
	{"2.8.2", lab.KafkaConfig{Version: lab.Oldest}},
	{"3.7.2", lab.KafkaConfig{Version: "3.7.2"}},
	{"3.9.1", lab.KafkaConfig{Version: "3.9.1"}}, // lists requests of KIP-848 that it does not serve
	{"4.0.0", lab.KafkaConfig{Version: "4.0.0"}},
	{"newest", lab.KafkaConfig{}},
	{"newest without KIP-848", lab.KafkaConfig{Props: map[string]string{"group.coordinator.rebalance.protocols": "classic"}}},
	{"newest with the features of an old one", lab.KafkaConfig{Feature: "group.version=0"}},
	{"Redpanda stand-in", lab.KafkaConfig{Redpanda: true}},
}

// shortMatrix are the kinds that CI runs. Each kind takes about a minute.
var shortMatrix = []string{"2.8.2", "3.7.2", "newest", "Redpanda stand-in"}

// TestEveryKafka: with the default settings a group that was at the Kafka itself goes on behind a sidecar, with its offsets
// written there and its place there taken. The sidecar is killed, and replaced by one with an empty disk; then it is stopped
// for good, and the group goes on at the Kafka. Each record is read once.
func TestEveryKafka(t *testing.T) {
	for _, kind := range kinds {
		t.Run(kind.name, func(t *testing.T) {
			if !slices.Contains(shortMatrix, kind.name) {
				longOnly(t, "it starts a Kafka cluster of its own")
			}
			k := ownKafka(t, kind.kafka)
			there := admin(t, k.Addrs())
			lives := map[string]*life{}
			for _, name := range []string{"java", "franz-go", "kcat"} {
				l := &life{client: clients()[name], addr: k.Addrs(), topic: topic(t, k, "comes-"+name, partitions), group: "comes-" + name, adm: there}
				t.Cleanup(l.end)
				lives[name] = l
			}
			goesOn := func(t *testing.T, l *life) {
				l.a = l.join(t)
				l.more(t, false)
			}

			lives = together(t, "at the Kafka", lives, func(t *testing.T, l *life) {
				goesOn(t, l)
				l.a.leaves(t)
			})
			s := sidecar(t, k)
			here := admin(t, s.Addr())
			lives = together(t, "behind a sidecar", lives, func(t *testing.T, l *life) {
				l.addr, l.adm = s.Addr(), here
				goesOn(t, l)
				claimed(t, there, l.group, "default", s)
				caughtUp(t, there, l.group, l.topic, mirrorDefault+mirrorSlack)
				past := clients()["franz-go"].consume(t, k.Addrs(), l.topic, l.group) // what others make of the refusal is not the Kafka's doing
				defer past.Kill()
				past.isRefused(t)
			})
			together(t, "in transactions", map[string]client{"java": copiers()["java"], "librdkafka": copiers()["librdkafka"]}, func(t *testing.T, c client) {
				g := newCopying(t, k, c, s.Addr(), "copied-by-"+c.name)
				produce(t, k.Addrs(), g.from, 0, 100)
				g.join(t, "20")
				caughtUp(t, here, g.group, g.from, 30*time.Second)
				g.leave(t)
				onceEach(t, k.Addrs(), g.to, 100)
			})
			s.Kill()
			check(t, s.Up())
			lives = together(t, "it is killed", lives, func(t *testing.T, l *life) {
				l.more(t, false)
				claimed(t, there, l.group, "default", s)
			})
			endsInOrder(t, s)
			check(t, s.Wipe())
			check(t, s.Up())
			lives = together(t, "its disk is empty", lives, func(t *testing.T, l *life) {
				check(t, lab.Eventually(20*time.Second, func() error { // what a member reads before it knows that it is none is read again
					groups, err := here.DescribeGroups(within(t, 5*time.Second), l.group)
					if err == nil && groups[l.group].State != "Stable" {
						err = fmt.Errorf("the group is %s", groups[l.group].State)
					}
					return err
				}))
				l.more(t, false)
				claimed(t, there, l.group, "default", s)
				l.a.leaves(t)
			})
			endsInOrder(t, s)
			together(t, "at the Kafka again", lives, func(t *testing.T, l *life) {
				if ids, err := members(t, there, l.group); err != nil || len(ids) > 0 {
					t.Errorf("after the end of the sidecar the group has the members %q (%v)", ids, err)
				}
				l.addr, l.adm = k.Addrs(), there
				caughtUp(t, l.adm, l.group, l.topic, 0)
				goesOn(t, l)
				l.a.leaves(t)
			})
		})
	}
}

// endsInOrder asks a sidecar to end, which it must do in order.
func endsInOrder(t *testing.T, s *lab.Sidecar) {
	t.Helper()
	if code, err := s.Terminate(20 * time.Second); err != nil || code != 0 {
		t.Errorf("exit status %d (%v)", code, err)
	}
}
