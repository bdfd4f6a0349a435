package replicate

import (
	"bytes"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"
)

// gossipKeys are the given ones, or one from the join token.
func gossipKeys(s Security) [][]byte {
	if len(s.Keyring) > 0 || s.Token == "" {
		return s.Keyring
	}
	return [][]byte{gossipKey(s.Token)}
}

// reloadKeysLoop updates the ring when the keys change. While they cannot be read it stays as it is.
func (g *gossip) reloadKeysLoop(ring *memberlist.Keyring) {
	look := time.NewTicker(g.timing.keyReload)
	defer look.Stop()
	known, failed := g.cluster.Security.Keyring, false
	for {
		keys, err := g.cluster.Security.ReadKeyring()
		if err == nil && !slices.EqualFunc(keys, known, bytes.Equal) {
			if err = rotateKeys(ring, keys); err == nil {
				known = keys
				g.log.Info("the gossip keys have changed: the first encrypts, all can decrypt", "keys", len(keys))
			}
		}
		if err != nil && !failed {
			g.log.Warn("keeping the previous gossip keys", "err", err)
		}
		failed = err != nil
		select {
		case <-look.C:
		case <-g.stop:
			return
		}
	}
}

// rotateKeys always leaves the ring a key that is in both.
func rotateKeys(ring *memberlist.Keyring, keys [][]byte) error {
	for _, key := range keys {
		if err := ring.AddKey(key); err != nil {
			return err
		}
	}
	if err := ring.UseKey(keys[0]); err != nil {
		return err
	}
	for _, old := range slices.Clone(ring.GetKeys()) {
		if !slices.ContainsFunc(keys, func(key []byte) bool { return bytes.Equal(key, old) }) {
			if err := ring.RemoveKey(old); err != nil {
				return err
			}
		}
	}
	return nil
}
