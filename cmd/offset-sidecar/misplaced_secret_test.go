package main

import (
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
)

func TestMisplacedSecretIsNotPrinted(t *testing.T) {
	const secret = "c2VjcmV0IHRoYXQgaXMgbG9uZyBlbm91Z2ggZm9yIGE="
	yaml := func(content string) []string { return []string{"--config", cmdtest.File(t, "sidecar.yaml", content)} }
	for _, args := range [][]string{
		{"--join-token=", secret},
		{"--join-token", "two", secret},
		{"--join-token " + secret},
		{"---join-token=" + secret},
		{"--zone", "--join-token", secret},
		{"--zone", "--join-token=" + secret},
		{"--join-token-file", secret},
		{"--gossip-key-file", secret},
		{"--peer-key", "-----BEGIN EC PRIVATE KEY-----\n" + secret},
		yaml("join-token: *" + secret[:20]),
		yaml(secret),
	} {
		code, stdout, stderr := call(t, nil,
			append([]string{"config", "print", "--upstream", "127.0.0.1:1"}, args...)...)
		if code != exit.Usage || strings.Contains(stdout+stderr, secret[:6]) {
			t.Errorf("%q: exit code %d: %s%s", args, code, stdout, stderr)
		}
	}
}
