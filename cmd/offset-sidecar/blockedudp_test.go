package main

import (
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

func TestBlockedUDPIsLogged(t *testing.T) {
	t.Parallel()
	runOnCluster(t, "between two sidecars", func(t *testing.T, cluster *sidecartest.Cluster) {
		const warning = "peer responds over TCP, but not over UDP"
		pod := cluster.Pods[0]
		time.Sleep(time.Minute)
		if strings.Contains(pod.Log(), warning) {
			t.Fatal("a healthy cluster warns of UDP")
		}

		for _, other := range cluster.Except(pod) {
			cluster.Network.SetLink(pod.Host, other.Host, memnet.Link{LosePackets: true})
		}
		wait.For(t, warning, func() bool { return strings.Contains(pod.Log(), warning) })
	})
}
