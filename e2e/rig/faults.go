package rig

import (
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// StartLink returns an address for k whose traffic stalls from a call of cut until a call of heal.
func StartLink(t *testing.T, k *lab.Kafka) (addr string, cut func() (heal func())) {
	t.Helper()
	var gate sync.RWMutex
	pass := func(*lab.Exchange) error {
		gate.RLock()
		defer gate.RUnlock()
		return nil
	}
	relay := &lab.Relay{OnRequest: pass, OnResponse: pass}
	Check(t, relay.Start(k.Addrs()))
	t.Cleanup(relay.Close)
	return relay.Addr(), func() func() {
		gate.Lock()
		heal := sync.OnceFunc(gate.Unlock)
		t.Cleanup(heal)
		return heal
	}
}

// DenyGroup denies everyone an operation on a group until grant is called. op is kadm.OpRead or kadm.OpAll.
func DenyGroup(t *testing.T, k *lab.Kafka, group string, op kadm.ACLOperation) (grant func()) {
	t.Helper()
	upstream, cl := NewAdmin(t, k.Addrs()), NewClient(t, k.Addrs())
	rule := func() *kadm.ACLBuilder {
		return kadm.NewACLs().Groups(group).ResourcePatternType(kadm.ACLPatternLiteral)
	}
	deny := func() *kadm.ACLBuilder { return rule().Operations(op).Deny("User:ANONYMOUS").DenyHosts() }
	// A resource is open to everyone only while it has no ACLs.
	for _, acl := range []*kadm.ACLBuilder{rule().Operations(kadm.OpAll).Allow("User:ANONYMOUS").AllowHosts(), deny()} {
		_, err := upstream.CreateACLs(Context(t), acl)
		Check(t, err)
	}
	waitHeartbeat := func(want error) {
		wait.NoError(t, func() error {
			req := &kmsg.HeartbeatRequest{Group: group, MemberID: "nobody"}
			resp, err := req.RequestWith(Context(t), cl)
			if err == nil { // without Describe, the coordinator lookup fails first
				err = kerr.ErrorForCode(resp.ErrorCode)
			}
			if !errors.Is(err, want) {
				return fmt.Errorf("a heartbeat returns %w", err)
			}
			return nil
		})
	}
	waitHeartbeat(kerr.GroupAuthorizationFailed)
	return func() {
		_, err := upstream.DeleteACLs(Context(t), deny())
		Check(t, err)
		waitHeartbeat(kerr.UnknownMemberID)
	}
}

// StartRedpanda starts the Redpanda stand-in in front of a cluster.
func StartRedpanda(t *testing.T, k *lab.Kafka) *lab.Redpanda {
	t.Helper()
	r, err := lab.StartRedpanda(k.Brokers[0].Addr())
	Check(t, err)
	t.Cleanup(r.Close)
	return r
}
