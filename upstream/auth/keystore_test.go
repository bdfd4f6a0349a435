package auth

import (
	"crypto/ecdsa"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func read(t *testing.T, name string) []byte {
	t.Helper()
	file, err := os.ReadFile(filepath.Join("testdata", name))
	if err != nil {
		t.Fatal(err)
	}
	return file
}

// key returns the private key that all files in testdata contain.
func key(t *testing.T) *ecdsa.PrivateKey {
	t.Helper()
	var own keyStore
	if err := own.add(read(t, "key.p12"), passwords{store: "changeit"}); err != nil {
		t.Fatal(err)
	}
	return own.keys[0].(*ecdsa.PrivateKey)
}

func TestEncryptedKeysAreDecrypted(t *testing.T) {
	text := string(read(t, "encrypted-keys.pem"))
	for name, lines := range map[string]string{
		"unchanged":              text,
		"no line breaks":         strings.ReplaceAll(text, "\n", ""),
		"spaces for line breaks": strings.ReplaceAll(text, "\n", " "),
		`\n for line breaks`:     strings.ReplaceAll(text, "\n", `\n`),
		"CRLF":                   strings.ReplaceAll(text, "\n", "\r\n"),
	} {
		var own keyStore
		if err := own.addPEM(lines, "changeit"); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if len(own.keys) != strings.Count(text, "BEGIN") {
			t.Errorf("%s: %d keys", name, len(own.keys))
		}
		for i, k := range own.keys {
			if !key(t).Equal(k) {
				t.Errorf("%s: key %d differs", name, i)
			}
		}
	}
	for block := range strings.SplitAfterSeq(text, "PRIVATE KEY-----\n\n") {
		for _, password := range []string{"", "guessed"} {
			if err := new(keyStore).addPEM(block, password); !errors.Is(err, errKeyPassword) {
				t.Errorf("with the password %q: %v", password, err)
			}
		}
	}
}

func TestKeytoolStoresAreLoaded(t *testing.T) {
	for _, test := range []struct {
		file         string
		open         passwords
		certificates int
		key          bool
		err          error
	}{
		{"key.jks", passwords{"changeit", "its-own"}, 2, true, nil},
		{"key.jks", passwords{"", "its-own"}, 2, true, nil}, // Java opens a JKS without its password, too
		{"key.jks", passwords{"changeit", ""}, 0, false, errKeyPassword},
		{"key.jks", passwords{"guessed", "its-own"}, 0, false, errStorePassword},
		{"key.p12", passwords{"changeit", ""}, 2, true, nil},
		{"key.p12", passwords{"guessed", ""}, 0, false, errStorePassword},
		{"trust.p12", passwords{"changeit", ""}, 1, false, nil},
		{"trust.p12", passwords{}, 0, false, errStorePassword},
	} {
		var found keyStore
		err := found.add(read(t, test.file), test.open)
		if !errors.Is(err, test.err) || len(found.certificates) != test.certificates || (len(found.keys) == 1) != test.key {
			t.Errorf("%s with %v: %d certificates, %d keys, %v", test.file, test.open, len(found.certificates), len(found.keys), err)
		}
		pairs, err := found.keyPairs()
		if err != nil || test.key && pairs[0].Leaf.Subject.CommonName != "app" {
			t.Errorf("%s: the key's certificate: %v", test.file, err)
		}
	}
	trusted := keyStore{certsOnly: true}
	if err := trusted.add(read(t, "key.jks"), passwords{}); err != nil || len(trusted.certificates) != 2 || len(trusted.keys) != 0 {
		t.Errorf("key.jks as a trust store: %d certificates, %d keys, %v", len(trusted.certificates), len(trusted.keys), err)
	}
	whole := read(t, "key.jks")
	for _, invalid := range [][]byte{whole[:100], whole[:5], []byte("no store"), {0x30}} {
		if err := new(keyStore).add(invalid, passwords{"changeit", ""}); !errors.Is(err, errFormat) {
			t.Errorf("%q: %v", invalid, err)
		}
	}
}
