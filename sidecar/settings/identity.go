package settings

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
)

// errInvalidName rejects a name that cannot be part of a topic name.
var errInvalidName = errors.New("must be 1 to 63 characters from a-z A-Z 0-9 . _ - and start with a letter or digit")

// shortHash returns 8 hex digits, or "" for a blank text.
func shortHash(text string) string {
	if text = strings.TrimSpace(text); text == "" {
		return ""
	}
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:4])
}

// Identity returns how the sidecar appears in the upstream cluster. admin is the address that --admin is bound to.
func (c *Config) Identity(admin string) mirror.Identity {
	i := mirror.Identity{
		Cluster: c.Cluster, Admin: admin, Pod: c.Peers.Pod, Namespace: c.Namespace, Kubernetes: c.Kubernetes,
	}
	if i.Pod != "" || i.Scope() != "" {
		i.Address = cmp.Or(c.Peers.Advertise, c.Peers.podIP)
	}
	return i
}
