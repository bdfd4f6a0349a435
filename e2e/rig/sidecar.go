package rig

import (
	"encoding/json"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// ExpectStartupFailure starts a sidecar and checks that it exits with an error that contains all words.
func ExpectStartupFailure(t *testing.T, s *lab.Sidecar, words ...string) {
	t.Helper()
	Check(t, s.Start())
	code, err := s.Wait()
	Check(t, err)
	if code == 0 {
		t.Error("the sidecar exited with status 0, want a failure")
	}
	for _, w := range words {
		if !strings.Contains(s.Tail(100), w) {
			t.Errorf("the output does not contain %q:\n%s", w, s.Tail(10))
		}
	}
}

// TerminateCleanly sends SIGTERM and checks that the sidecar exits with status 0.
func TerminateCleanly(t *testing.T, s *lab.Sidecar) {
	t.Helper()
	if code, err := s.Terminate(); err != nil || code != 0 {
		t.Errorf("exit status %d (%v)", code, err)
	}
}

// AdvertisesKIP848 reports whether a sidecar advertises both KIP-848 requests. Advertising only one is an error.
func AdvertisesKIP848(t *testing.T, s *lab.Sidecar) (bool, error) {
	t.Helper()
	r := DialRaw(t, s.Addr())
	defer r.Close()
	resp, err := r.RoundTrip(kmsg.NewPtrApiVersionsRequest(), wait.Timeout)
	if err != nil {
		return false, err
	}
	keys := slices.DeleteFunc(resp.(*kmsg.ApiVersionsResponse).ApiKeys, func(k kmsg.ApiVersionsResponseApiKey) bool {
		return k.ApiKey != int16(kmsg.ConsumerGroupHeartbeat) && k.ApiKey != int16(kmsg.ConsumerGroupDescribe)
	})
	if len(keys) == 1 {
		return false, fmt.Errorf("only API key %d is advertised", keys[0].ApiKey)
	}
	return len(keys) == 2, nil
}

// ClusterName returns the default --cluster of a test's sidecars. Tests that share a broker need different names.
func ClusterName(t *testing.T) string {
	return fmt.Sprintf("test-%08x", crc32.ChecksumIEEE([]byte(topLevelName(t))))
}

// StartSidecar starts a sidecar in front of k and waits until it knows all brokers.
func StartSidecar(t *testing.T, k *lab.Kafka, args ...string) *lab.Sidecar {
	t.Helper()
	s := NewSidecar(t, k.Addrs(), args...)
	Check(t, s.Up())
	wait.NoError(t, func() error { // "ready" does not wait for upstream metadata
		meta, err := FetchMetadata(s.Addr(), "")
		if err == nil && len(meta.Brokers) != len(k.Brokers) {
			err = fmt.Errorf("the sidecar lists %d brokers", len(meta.Brokers))
		}
		return err
	})
	return s
}

// NewSidecar configures a sidecar without starting it. When the test ends, the sidecar is killed, and its log is
// shown if the test failed.
func NewSidecar(t *testing.T, upstream string, args ...string) *lab.Sidecar {
	t.Helper()
	s := &lab.Sidecar{Upstream: upstream, Dir: TempDir(t, "data"),
		Args: append([]string{"--cluster", ClusterName(t)}, sidecarFlags(t, args)...)}
	t.Cleanup(func() {
		if s.Process == nil {
			return
		}
		s.Kill()
		if t.Failed() {
			t.Logf("last lines of the sidecar:\n%s", s.Tail(60))
		}
	})
	return s
}

// FastMirrorFlags sets a short --mirror-every, for tests that wait for mirrored offsets.
var FastMirrorFlags = []string{"--mirror-every", "300ms"}

// GroupWarnings returns the message, cause and hint of each warning or error that a sidecar has logged about a group.
func GroupWarnings(s *lab.Sidecar, group string) (all []string) {
	for _, line := range s.Lines() {
		var entry struct{ Level, Msg, Group, Why, Hint string }
		if json.Unmarshal([]byte(line), &entry) == nil && entry.Group == group &&
			slices.Contains([]string{"WARN", "ERROR"}, entry.Level) {
			all = append(all, entry.Msg+": "+entry.Why+"; "+entry.Hint)
		}
	}
	return all
}
