package sidecartest

import (
	"slices"

	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
)

// Except returns the pods other than these.
func (c *Cluster) Except(pods ...*Pod) []*Pod {
	return slices.DeleteFunc(slices.Clone(c.Pods), func(p *Pod) bool { return slices.Contains(pods, p) })
}

// Kill makes the sidecars of pods crash at the same instant. See [Pod.Kill].
func (c *Cluster) Kill(pods ...*Pod) {
	c.t.Helper()
	for _, p := range pods {
		p.Host.Down()
	}
	for _, p := range pods {
		p.Kill()
	}
}

// Destroy kills the sidecars of pods at the same instant, and deletes the pods with their data directories.
func (c *Cluster) Destroy(pods ...*Pod) {
	c.t.Helper()
	pods = slices.Clone(pods) // it may be c.Pods
	c.Kill(pods...)
	for _, p := range pods {
		p.Delete()
	}
}

// Replenish adds pods until there are n, and waits until they have formed a cluster.
func (c *Cluster) Replenish(n int) {
	c.t.Helper()
	for len(c.Pods) < n {
		c.AddPod()
	}
	c.AwaitHealthy()
}

// FailOver kills the active sidecar, and starts it again once another one is active.
func (c *Cluster) FailOver() {
	c.t.Helper()
	old := c.Active()
	old.Kill()
	c.Active()
	old.Start()
}

// Split cuts both directions between pod and each of the others, until Network.Heal.
func (c *Cluster) Split(pod *Pod, others ...*Pod) {
	for _, other := range others {
		c.Network.SetLink(pod.Host, other.Host, memnet.Link{Cut: true})
		c.Network.SetLink(other.Host, pod.Host, memnet.Link{Cut: true})
	}
}

// RefuseKafka makes the broker look stopped to the current pods, until Network.Heal. A KafkaClient still reaches it.
func (c *Cluster) RefuseKafka() {
	for _, p := range c.Pods {
		c.Network.SetLink(p.Host, c.KafkaHost, memnet.Link{Refuse: true})
		c.Network.Reset(p.Host, c.KafkaHost)
	}
}
