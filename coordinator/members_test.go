package coordinator

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// A coordinator is paused with a SyncGroup in its queue, and resumes after another one has rebalanced the group. No
// member may get an assignment of the old generation.
func TestDeposedCoordinatorReturnsNoAssignment(t *testing.T) {
	for _, state := range []string{"Stable", "CompletingRebalance"} {
		t.Run(state, func(t *testing.T) {
			withReplicas(t, 2, func(l *ledger) {
				a, b := l.replicas[0], l.replicas[1]
				m, other := newConsumer(a, 1, 3), newConsumer(b, 2, 3)
				if state == "Stable" {
					l.stable(m)
					m.heartbeat().Expect(t, "NONE") // so that a recent read barrier exists when the coordinator is deposed
				} else {
					l.join(m)
				}
				frozen := *m
				l.elect(b, 0)
				m.Coordinator = b.c
				l.stable(other, m)
				if other.generation != m.generation || m.generation <= frozen.generation {
					t.Fatalf("generations %d and %d", m.generation, other.generation)
				}
				frozen.session = &session{Coordinator: a.c, Client: m.Client, Ordinal: m.Ordinal}
				queued := frozen.sync() // a is resumed
				synctest.Wait()
				a.append()
				a.fail()
				a.depose()
				queued.Expect(t, ErrInactive.Error())
				other.heartbeat().Expect(t, "NONE")
			})
		})
	}
}

// The active sidecar dies between JoinGroup and SyncGroup. The generation was replicated before members learned of it,
// so the rebalance continues.
func TestRebalanceContinuesAfterFailover(t *testing.T) {
	for _, lost := range []string{"nothing", "the followers' syncs", "the answers to the joins"} {
		t.Run(lost, func(t *testing.T) {
			withReplicas(t, 2, func(l *ledger) {
				a, b := l.replicas[0], l.replicas[1]
				one, two := newConsumer(a, 1, 3), newConsumer(a, 2, 3)
				l.join(one)
				joins := []*sent{two.join()}
				a.work()
				joins = append(joins, one.join()) // prompted by its heartbeat
				a.mustAppend()
				var syncs []*sent
				if lost == "the answers to the joins" {
					l.failover(b, 1)
				} else {
					a.replicate(1)
					a.deliver()
					two.joined(joins[0])
					one.joined(joins[1])
					if lost == "the followers' syncs" {
						syncs = append(syncs, two.sync())
						syncs[0].Expect(t, "parked")
					}
					l.failover(b, 0)
				}
				one.Coordinator, two.Coordinator = b.c, b.c
				if lost == "the answers to the joins" {
					for i, m := range []*consumer{two, one} {
						joins[i].Expect(t, ErrInactive.Error())
						joins[i] = m.Resend(joins[i])
						b.work()
						joins[i].Expect(t, "NONE generation 2")
						m.joined(joins[i])
					}
				}
				if one.generation != 2 || two.generation != 2 || !one.leader || len(one.members) != 2 {
					t.Fatalf("%+v, %+v", one, two)
				}
				if syncs != nil {
					syncs[0] = two.Resend(syncs[0])
				} else {
					syncs = append(syncs, two.sync())
				}
				syncs[0].Expect(t, "parked")
				synced := one.sync()
				b.work()
				one.isAssigned(t, synced)
				two.isAssigned(t, syncs[0])
				l.isDescribed("Stable 2")
			})
		})
	}
}

// A member ID was issued (KIP-394) but not yet used when the active sidecar died. The client learns that the ID is
// unknown and joins again.
func TestFailoverDuringJoinLeavesNoPhantomMember(t *testing.T) {
	for _, step := range []string{"first answer lost", "second join on its way", "second join executed"} {
		t.Run(step, func(t *testing.T) {
			withReplicas(t, 2, func(l *ledger) {
				a, b := l.replicas[0], l.replicas[1]
				m := newConsumer(a, 1, 9)
				join := m.join()
				a.mustAppend() // the record that creates the group
				if step == "first answer lost" {
					l.failover(b, 1)
					m.Coordinator = b.c
					join = m.Resend(join)
					join.Expect(t, "MEMBER_ID_REQUIRED generation -1")
					m.joined(join)
					l.stable(m)
					l.isDescribed("Stable 1")
					return
				}
				a.replicate(1)
				a.deliver()
				join.Expect(t, "MEMBER_ID_REQUIRED generation -1")
				m.joined(join)
				join = m.join()
				if step == "second join executed" {
					a.mustAppend()
					l.failover(b, 1)
				} else {
					l.failover(b, 0)
				}
				join.Expect(t, ErrInactive.Error())
				m.Coordinator = b.c
				join = m.Resend(join)
				b.work()
				if step == "second join executed" {
					join.Expect(t, "NONE generation 1")
					m.joined(join)
				} else {
					join.Expect(t, "UNKNOWN_MEMBER_ID generation -1")
					m.member = ""
				}
				l.stable(m)
				l.isDescribed("Stable 1")
			})
		})
	}
}

// A resent join without a member ID creates exactly one member, whether or not the original was executed.
func TestResentJoinLeavesNoPhantomMember(t *testing.T) {
	instance := "i"
	for _, instanceID := range []*string{nil, &instance} {
		for live := range 2 {
			t.Run(fmt.Sprint("static ", instanceID != nil, ", executed ", live == 1), func(t *testing.T) {
				withReplicas(t, 2, func(l *ledger) {
					a, b := l.replicas[0], l.replicas[1]
					m := newConsumer(a, 1, 3)
					m.version, m.instance = 3, instanceID
					if instanceID != nil {
						m.version = 9
					}
					join := m.join()
					a.mustAppend()
					l.failover(b, live)
					m.Coordinator = b.c
					join = m.Resend(join)
					b.work()
					join.Expect(t, "NONE generation 1")
					m.joined(join)
					l.isDescribed("CompletingRebalance 1")
					l.failover(a, 0) // and once more
					m.Coordinator = a.c
					join = m.Resend(join)
					a.work()
					join.Expect(t, "NONE generation 1")
					before := m.member
					m.joined(join)
					if m.member != before {
						t.Errorf("the member is %s, was %s", m.member, before)
					}
					l.stable(m)
					l.isDescribed("Stable 1")
				})
			})
		}
	}
}

// A static member returns during a failover. It is not duplicated, and the others do not rebalance.
func TestStaticMemberKeepsItsPlaceAcrossFailover(t *testing.T) {
	instance := "i"
	for live := range 2 {
		t.Run(fmt.Sprint("executed ", live == 1), func(t *testing.T) {
			withReplicas(t, 2, func(l *ledger) {
				a, b := l.replicas[0], l.replicas[1]
				other, m := newConsumer(a, 1, 3), newConsumer(a, 2, 9)
				m.instance = &instance
				l.stable(other, m)
				back := newConsumer(a, 2, 9) // with the same subscription
				back.instance, back.Client.Session = &instance, [16]byte{2, 1}
				join := back.join()
				a.mustAppend()
				l.failover(b, live)
				other.Coordinator, back.Coordinator = b.c, b.c
				join = back.Resend(join)
				b.work()
				join.Expect(t, fmt.Sprint("NONE generation ", m.generation))
				back.joined(join)
				back.isAssignedAs(l, m.member)
				l.isDescribed("Stable 2")
				other.heartbeat().Expect(t, "NONE")
				back.heartbeat().Expect(t, "NONE")
				m.Coordinator = b.c
				m.heartbeat().Expect(t, "FENCED_INSTANCE_ID")
			})
		})
	}
}

func (m *consumer) isAssignedAs(l *ledger, assignment string) {
	l.t.Helper()
	a := m.sync()
	l.leader.work()
	synctest.Wait()
	if r, ok := a.Response.(*kmsg.SyncGroupResponse); !ok || string(r.MemberAssignment) != assignment {
		l.t.Errorf("synced: %v, %+v", a, a.Response)
	}
}

// Whichever sidecar dies, stable groups keep their members and generation, and no heartbeat fails.
func TestStableGroupSurvivesFailovers(t *testing.T) {
	withReplicas(t, 3, func(l *ledger) {
		instance := "i"
		members := []*consumer{newConsumer(l.leader, 1, 3), newConsumer(l.leader, 2, 9), newConsumer(l.leader, 3, 9)}
		members[2].instance = &instance
		l.stable(members...)
		generation := members[0].generation
		for i := range 20 {
			r := l.replicas[(i+1)%3]
			var before []*sent
			if i%2 == 1 {
				l.leader.holdFences(true) // the heartbeats are in flight when the sidecar dies
				for _, m := range members {
					before = append(before, m.heartbeat())
				}
			}
			l.leader.holdFences(false)
			l.failover(r, 0)
			for j, m := range members {
				m.Coordinator = r.c
				var beat *sent
				if before != nil {
					before[j].Expect(t, ErrInactive.Error())
					beat = m.Resend(before[j])
				} else {
					beat = m.heartbeat()
				}
				beat.Expect(t, "NONE")
				c := commit("orders", int64(i)).(*kmsg.OffsetCommitRequest)
				c.Generation, c.MemberID, c.InstanceID = generation, m.member, m.instance
				committed := m.Send(c)
				r.work()
				committed.Expect(t, "NONE")
			}
			time.Sleep(8 * time.Second) // each new coordinator restarts the 10s session timeout
			l.isDescribed("Stable 3")
			time.Sleep(time.Second) // no read barrier is recent
		}
	})
}

// Pausing a sidecar, active or not, for longer than the session timeout does not expire any member.
func TestPausedSidecarWithPeersExpiresNoMembers(t *testing.T) {
	withReplicas(t, 2, func(l *ledger) {
		a, b := l.replicas[0], l.replicas[1]
		m := newConsumer(a, 1, 3)
		l.stable(m)
		wake := make(chan struct{})
		a.c.Submit(&Request{Body: fetch(), Client: newSession(a.c, 9).Client, Term: 1, Done: func(kmsg.Response, error) { <-wake }})
		synctest.Wait() // a's loop is blocked
		l.start(b, 0)
		l.activate()
		m.Coordinator = b.c
		for range 5 {
			time.Sleep(5 * time.Second)
			m.heartbeat().Expect(t, "NONE")
		}
		close(wake)
		synctest.Wait()
		a.append() // if it expired the member now, the entry would be lost
		a.fail()
		a.depose()
		l.failover(a, 0) // it leads again
		m.Coordinator = a.c
		m.heartbeat().Expect(t, "NONE")
		l.isDescribed("Stable 1")
		time.Sleep(9 * time.Second)
		m.heartbeat().Expect(t, "NONE")
	})
}

// A join is parked and a commit waits behind it on one connection when the sidecar dies: both get correct answers.
func TestCommitBehindParkedJoinSurvivesFailover(t *testing.T) {
	for live := range 2 {
		t.Run(fmt.Sprint("commit replicated ", live == 1), func(t *testing.T) {
			withReplicas(t, 2, func(l *ledger) {
				a, b := l.replicas[0], l.replicas[1]
				one, two := newConsumer(a, 1, 3), newConsumer(a, 2, 3)
				l.stable(one, two)
				three := newConsumer(a, 3, 3)
				joining := []*sent{three.join(), two.join()} // the third member has not joined yet
				synctest.Wait()
				c := commit("orders", 7).(*kmsg.OffsetCommitRequest)
				c.Generation, c.MemberID = two.generation, two.member
				committed := two.Send(c)
				a.mustAppend()
				l.failover(b, live)
				one.Coordinator, two.Coordinator, three.Coordinator = b.c, b.c, b.c
				for i, m := range []*consumer{three, two} {
					joining[i].Expect(t, ErrInactive.Error())
					joining[i] = m.Resend(joining[i])
				}
				committed = two.Resend(committed)
				b.work()
				committed.Expect(t, "NONE")
				l.isCommitted("7")
				one.heartbeat().Expect(t, "REBALANCE_IN_PROGRESS")
				last := one.join()
				b.work()
				for _, a := range []*sent{joining[0], joining[1], last} {
					a.Expect(t, fmt.Sprint("NONE generation ", one.generation+1))
				}
				l.isDescribed("CompletingRebalance 3")
			})
		})
	}
}
