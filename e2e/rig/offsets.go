package rig

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// WaitCaughtUp waits until the group has committed the end offset of every partition of the topic.
func WaitCaughtUp(t *testing.T, adm *kadm.Client, group, topic string) {
	t.Helper()
	wait.NoError(t, func() error { return CaughtUp(t, adm, group, topic) })
}

// CaughtUp returns an error unless a group has committed the end offsets of a topic.
func CaughtUp(t *testing.T, adm *kadm.Client, group, topic string) error {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	ends, err := adm.ListEndOffsets(ctx, topic)
	if err != nil {
		return err
	}
	committed, err := adm.FetchOffsets(ctx, group)
	if err != nil {
		return err
	}
	for p, end := range ends[topic] {
		if end.Err != nil {
			return end.Err
		}
		if have, ok := committed.Lookup(topic, p); end.Offset > 0 && (!ok || have.At != end.Offset) {
			return fmt.Errorf("group %s has committed %d of %d in %s/%d", group, have.At, end.Offset, topic, p)
		}
	}
	return nil
}

// VerifyOffset returns an error unless the group has the given offset for partition 0. An offset of -1 means none,
// which Kafka may also store explicitly.
func VerifyOffset(t *testing.T, adm *kadm.Client, group, topic string, offset int64) error {
	t.Helper()
	all, err := adm.FetchOffsets(Context(t), group)
	if errors.Is(err, kerr.GroupIDNotFound) {
		all, err = nil, nil
	}
	if err != nil {
		return err
	}
	got := int64(-1)
	if o, ok := all.Lookup(topic, 0); ok {
		got = o.At
	}
	if got != offset {
		return fmt.Errorf("group %s has offset %d, want %d", group, got, offset)
	}
	return nil
}

// WaitOffset waits until the group has the offset.
func WaitOffset(t *testing.T, adm *kadm.Client, group, topic string, offset int64) {
	t.Helper()
	wait.NoError(t, func() error { return VerifyOffset(t, adm, group, topic, offset) })
}

// WaitAnyOffset waits until the group has at least one committed offset.
func WaitAnyOffset(t *testing.T, adm *kadm.Client, group string) {
	t.Helper()
	wait.NoError(t, func() error {
		all, err := adm.FetchOffsets(Context(t), group)
		if err == nil && len(all) == 0 {
			err = fmt.Errorf("nothing is committed in %s", group)
		}
		return err
	})
}

// SeedOffset commits an offset for partition 0 in each group, without joining it.
func SeedOffset(t *testing.T, adm *kadm.Client, topic string, offset int64, groups ...string) {
	t.Helper()
	for _, group := range groups {
		wait.NoError(t, func() error { // a new Kafka first creates __consumer_offsets
			var all kadm.Offsets
			all.AddOffset(topic, 0, offset, -1)
			return adm.CommitAllOffsets(Context(t), group, all)
		})
	}
}

// ConsumeRange joins the group with the same name as the topic, checks that it reads exactly the offsets from to
// to-1, commits and leaves.
func ConsumeRange(t *testing.T, addr, name string, from, to int64) {
	t.Helper()
	cl := NewClient(t, addr, kgo.ConsumerGroup(name), kgo.ConsumeTopics(name), kgo.DisableAutoCommit(),
		kgo.FetchMaxWait(100*time.Millisecond))
	ctx := Context(t)
	for next := from; next < to; {
		fetches := cl.PollFetches(ctx)
		Check(t, ctx.Err())
		for _, r := range fetches.Records() {
			if r.Offset != next {
				t.Fatalf("read offset %d, want %d", r.Offset, next)
			}
			next++
		}
	}
	Check(t, cl.CommitUncommittedOffsets(ctx))
	cl.Close()
}
