package daemon

import (
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/replicate"
)

// This file implements /readyz?consumers, which stops a rollout whose consumers cannot join their group.

// consumersKey is the local store's key for the pod in which /readyz?consumers has passed.
const consumersKey = "consumers-joined"

// podMemoryDir outlasts a container but not its pod, and is writable without a volume.
const podMemoryDir = "/dev/shm"

// consumersReadiness is the state of /readyz?consumers.
type consumersReadiness struct {
	hadPassed bool                   // before the sidecar started
	savedIn   atomic.Pointer[core]   // a recovery can replace the store
	logged    atomic.Pointer[string] // the last problem
}

// checkConsumers returns the check that /readyz?consumers adds to that of checkJoined. Once it has passed, it always does.
func (s *Sidecar) checkConsumers() admin.Check {
	hasJoined, problem := s.proxy.FirstJoin()
	if !hasJoined && !s.consumers.hadPassed {
		s.logConsumersProblem(problem)
		return admin.Check{Name: "consumers", Critical: true, Detail: problem}
	}

	if c := s.core(); s.joined.Load() && s.consumers.savedIn.Load() != c {
		if err := s.saveConsumersPassed(c); err != nil {
			s.logger.Debug("cannot record that a consumer has joined its group", "err", err)
		} else {
			s.consumers.savedIn.Store(c)
		}
	}
	return admin.Check{Name: "consumers", OK: true, Critical: true}
}

// logConsumersProblem logs each new problem, because the kubelet reports only the status code of a failed probe.
func (s *Sidecar) logConsumersProblem(problem string) {
	last := s.consumers.logged.Swap(&problem)
	if last == nil || *last != problem {
		s.logger.Info("no consumer has joined its group", "why", problem)
	}
}

// consumersValue returns the value of consumersKey. A StatefulSet's new pod keeps its name and its volume, but must
// join again.
func (s *Sidecar) consumersValue() string {
	return s.joinedValue() + " pod " + s.config.Peers.PodIdentity()
}

// podMemoryFile returns where a sidecar without a data directory keeps a value, or "" if it uses its store.
func (s *Sidecar) podMemoryFile(name string) string {
	peers := &s.config.Peers
	if peers.Role != replicate.RoleClient || peers.PodUID == "" {
		return ""
	}
	return filepath.Join(podMemoryDir, "offset-sidecar-"+name+"-"+filepath.Base(peers.PodUID))
}

func (s *Sidecar) saveConsumersPassed(c *core) error {
	if file := s.podMemoryFile("ready"); file != "" {
		return os.WriteFile(file, []byte(s.consumersValue()), 0o600)
	}
	return c.node.Local().Put(consumersKey, []byte(s.consumersValue()))
}

// hadConsumersPassed reports whether /readyz?consumers has passed in this pod before the sidecar started. After an
// error, it only has to wait for a member's next heartbeat.
func (s *Sidecar) hadConsumersPassed() bool {
	value, _ := s.node().Local().Get(consumersKey)
	if file := s.podMemoryFile("ready"); file != "" {
		value, _ = os.ReadFile(file)
	}
	return string(value) == s.consumersValue()
}
