package gossip

import (
	"bytes"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"
)

// validateKeys checks the length of each key.
func validateKeys(keys [][]byte) error {
	for i, key := range keys {
		if n := len(key); n != 16 && n != 24 && n != 32 {
			return fmt.Errorf("--gossip-key-file: key %d has %d bytes; it must have 16, 24 or 32 "+
				"(24, 32 or 44 characters in base64)", i+1, n)
		}
	}
	return nil
}

// reloadKeysLoop updates ring when the keys change. If they cannot be read, it keeps the previous keys.
func (g *Pool) reloadKeysLoop(ring *memberlist.Keyring) {
	ticker := time.NewTicker(g.timing.KeyReload)
	defer ticker.Stop()
	known, failed := g.config.Keyring, false
	for {
		keys, err := g.config.ReadKeyring()
		if err == nil && !slices.EqualFunc(keys, known, bytes.Equal) {
			if err = rotateKeys(ring, keys); err == nil {
				known = keys
				g.log.Info("gossip keys reloaded", "keys", len(keys))
			}
		}
		if err != nil && !failed {
			g.log.Warn("cannot reload the gossip keys; keeping the previous ones", "err", err)
		}
		failed = err != nil
		select {
		case <-ticker.C:
		case <-g.stop:
			return
		}
	}
}

// rotateKeys replaces the keys in ring. It adds the new keys before removing the old ones, so that ring stays usable
// throughout.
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
