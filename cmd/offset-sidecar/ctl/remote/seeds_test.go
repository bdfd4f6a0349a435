package remote

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kfake"
)

func TestAnotherSeedTakesOver(t *testing.T) {
	clusters := map[string]*kfake.Cluster{}
	for range 2 {
		cluster := kfake.MustCluster(kfake.NumBrokers(1))
		defer cluster.Close()
		clusters[cluster.ListenAddrs()[0]] = cluster
	}
	k, err := Connect(t.Context(), memnet.Net(t), "--bootstrap", strings.Join(slices.Sorted(maps.Keys(clusters)), ","), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer k.Close()

	first := k.Raw.seeds.current
	clusters[first].Close()
	wait.For(t, "the other seed responds", func() bool {
		_, err := k.Raw.AskSeed(t.Context(), metadataRequest())
		return err == nil && k.Raw.seeds.current != first
	})
}
