package main

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
)

// consumerGenerator writes a random script for the consumer protocol (KIP-848). It never sees a response: it can track
// the membership because its invalid requests change nothing.
//
// The responses do not depend on timing if Kafka has group.consumer.assignment.interval.ms=0. Members choose their own
// ids and use the range assignor, because Kafka's uniform assignor depends on the order of a hash map. Regular
// expressions are left to the written scripts, because Kafka resolves them asynchronously.
type consumerGenerator struct {
	*rand.Rand
	text    strings.Builder
	members []*member
	ids     int // member ids issued so far
}

type member struct {
	group, id string
	instance  string // empty for a dynamic member
	epoch     string // the script's name for its epoch
	state     state
}

type state int

const (
	outside state = iota
	inside
	away // a static member that has left with -2
)

func randomConsumerScript(seed uint64) (*script, error) {
	const steps = 60
	a := &consumerGenerator{Rand: rand.New(rand.NewPCG(seed, 848))}
	for i := range 2 + a.IntN(4) {
		m := &member{group: a.oneOf("g", "g", "g", "h"), id: a.newID(), epoch: fmt.Sprint("epoch", i)}
		if a.IntN(3) == 0 {
			m.instance = fmt.Sprint("i", i)
		}
		a.members = append(a.members, m)
	}
	fmt.Fprintf(&a.text, "# Random script of the consumer protocol, seed %d.\n", seed)
	for range steps {
		a.step(a.members[a.IntN(len(a.members))])
	}
	a.line("nextdescribe v1 groups=g,h")
	a.line("fetch v8 groups=g,h")
	return parseScript(fmt.Sprint("consumer/", seed), a.text.String())
}

func (a *consumerGenerator) step(m *member) {
	switch n := a.IntN(100); {
	case n < 12:
		a.invalid(m)
	case n < 24:
		a.offsets(m)
	case n < 36:
		a.operator(m)
	case m.state != inside:
		a.join(m)
	case n < 43:
		a.leave(m)
	case n < 46: // rejoin, as a fenced member would
		a.join(m)
	case n < 54:
		a.heartbeat(m, pick(a, fields{"SubscribedTopicNames": a.names()}, fields{"SubscribedTopicNames": a.names()},
			fields{"RebalanceTimeoutMillis": 500000}, fields{"RackID": a.oneOf("r1", "r2")}))
	default:
		a.heartbeat(m, fields{})
	}
}

func (a *consumerGenerator) join(m *member) {
	// A second process joins with the same instance id and is rejected. It uses a different member id, because Kafka
	// also rejects a join with the same one, and the sidecar does not.
	if m.state == inside && m.instance != "" {
		a.line("next v1 group=%s member=twin instance=%s epoch=0 rebalance=600000 names=orders owned=", m.group, m.instance)
		return
	}
	if m.state != inside && a.IntN(2) == 0 {
		m.id = a.newID()
	}
	m.state = inside
	a.line("next v%d %s epoch=0 rebalance=600000 names=%s assignor=range owned= -> %s", a.IntN(2), m.who(), strings.Join(a.names(), ","), m.epoch)
}

// fields holds the fields of a request by their names in kmsg.
type fields map[string]any

// heartbeat sends a regular heartbeat with the additional fields f.
func (a *consumerGenerator) heartbeat(m *member, f fields) {
	f["Group"], f["MemberID"], f["MemberEpoch"], f["Topics"] = m.group, m.id, "$"+m.epoch, a.owned()
	if m.instance != "" {
		f["InstanceID"] = m.instance
	}
	text, _ := json.Marshal(f) // cannot fail: f holds only strings, numbers and lists
	a.line("raw ConsumerGroupHeartbeat v%d %s -> %s=MemberEpoch", a.IntN(2), text, m.epoch)
}

func (a *consumerGenerator) leave(m *member) {
	switch n := a.IntN(4); {
	case m.instance != "" && n < 2:
		m.state = away
		a.line("next v1 %s epoch=-2", m.who())
	case n == 3: // an operator removes the member
		m.state = outside
		a.line("leave v5 %s", m.who())
	default:
		m.state = outside
		a.line("next v%d %s epoch=-1", a.IntN(2), m.who())
	}
}

// invalid sends a request that the coordinator rejects.
func (a *consumerGenerator) invalid(m *member) {
	joins := "epoch=0 rebalance=600000 names=orders owned="
	unknown := "group=" + m.group + " member=stranger"
	a.line("%s", a.oneOf(
		fmt.Sprintf("next v1 %s epoch=%s %s", m.who(), a.oneOf("99", "2147483647", "-3"), a.oneOf("", "owned=")),
		fmt.Sprintf("next v1 %s epoch=$%s+99", m.who(), m.epoch),
		fmt.Sprintf("next v1 %s epoch=%s", unknown, a.oneOf("1", "-1", "-2", "-2 instance=nobody", "3 instance=i0", "-1 instance=i1")),
		fmt.Sprintf("next v1 %s %s %s", unknown, joins, a.oneOf("assignor=sticky", "regex=*x", `rack=""`, `instance=""`, "owned=orders/0", "owned=null", "names=null", "rebalance=-1")),
		fmt.Sprintf(`next v1 group=%s member="" %s`, m.group, joins),
		fmt.Sprintf("heartbeat v4 %s generation=$%s", m.who(), m.epoch),
		fmt.Sprintf("sync v5 %s generation=$%s", m.who(), m.epoch),
		fmt.Sprintf("leave v5 %s", unknown),
	))
}

func (a *consumerGenerator) offsets(m *member) {
	epoch := "$" + m.epoch + a.oneOf("", "", "", "", "-1", "-2", "+1")
	offsets := fmt.Sprintf("%s:%d@%d", a.oneOf("orders/0", "orders/1", "orders/2", "payments/0", "payments/1", "audit/0", "nope/0"), a.IntN(1000), a.IntN(5))
	switch a.IntN(6) {
	case 0:
		a.line("commit v%d group=%s offsets=%s", 8+a.IntN(3), m.group, offsets)
	case 1, 2:
		a.line("fetch v%d group=%s member=%s epoch=%s topics=%s", 9+a.IntN(2), m.group, m.id, epoch, a.oneOf("null", "orders/0+1+2"))
	default:
		a.line("commit v%d %s generation=%s offsets=%s", 8+a.IntN(3), m.who(), epoch, offsets)
	}
}

func (a *consumerGenerator) operator(m *member) {
	a.line("%s", a.oneOf(
		"nextdescribe v0 groups="+m.group,
		"nextdescribe v1 groups=g,h,unknown",
		"nextdescribe v1 groups="+m.group,
		fmt.Sprintf("describe v%d groups=%s", 5+a.IntN(2), m.group),
		"list v5 "+a.oneOf("", "types=consumer", "types=classic", "states=Stable,Empty", "states=reconciling,assigning"),
		"delete v2 groups="+m.group,
		fmt.Sprintf("offsetdelete v0 group=%s topics=%s", m.group, a.oneOf("orders/0+1", "payments/0,audit/0")),
	))
}

func (a *consumerGenerator) names() []string {
	return strings.Fields(a.oneOf("orders", "orders", "orders payments", "orders payments", "payments audit", "audit orders nope", "nope"))
}

// owned returns the partitions that a member reports, which need not match its assignment.
func (a *consumerGenerator) owned() []fields {
	of := func(topic string, partitions ...int) fields {
		return fields{"TopicID": "id:" + topic, "Partitions": partitions}
	}
	return pick(a, nil, nil, []fields{}, []fields{}, []fields{},
		[]fields{of("orders", 0, 1, 2), of("payments", 0, 1), of("audit", 0)},
		[]fields{of("orders", 0, 1), of("payments", 0)},
		[]fields{of("orders", 2), of("nope", 7)})
}

func (m *member) who() string {
	if m.instance != "" {
		return fmt.Sprintf("group=%s member=%s instance=%s", m.group, m.id, m.instance)
	}
	return fmt.Sprintf("group=%s member=%s", m.group, m.id)
}

// newID returns an id with a random first letter, because the assignor sorts members by id.
func (a *consumerGenerator) newID() string {
	a.ids++
	return fmt.Sprintf("%c%d", 'a'+a.IntN(26), a.ids)
}

func (a *consumerGenerator) oneOf(choices ...string) string { return pick(a, choices...) }

func pick[T any](a *consumerGenerator, choices ...T) T { return choices[a.IntN(len(choices))] }

func (a *consumerGenerator) line(format string, args ...any) {
	fmt.Fprintln(&a.text, "c1:", strings.Join(strings.Fields(fmt.Sprintf(format, args...)), " "))
}
