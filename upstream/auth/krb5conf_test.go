package auth

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestKrb5ConfSyntax(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{
		"krb5.conf": `includedir DIR/conf.d/
include /missing
[libdefaults]
    dns_canonicalize_hostname = fallback
    default_ccache_name = KEYRING:persistent:%{uid}
#   default_realm = COMMENTED
    default_realm = A.COM ; the first wins
    default_realm = B.COM
[realms]
 A.COM = {
     kdc = one.a.com
     auth_to_local_names = {
         kdc = someone
     }
     auth_to_local = RULE:[1:$1@$0](.{3}@A.COM)s/@.*//
     kdc = [::1]:750
 }
[domain_realm]
 .B.com = B.COM`,
		"conf.d/b":     "[realms]\nB.COM = { kdc = two.b.com:89 }",
		"conf.d/b.bak": "[realms]\nOLD.COM = { kdc = old }",
	} {
		text = strings.NewReplacer("DIR", dir, "\n", "\r\n").Replace(text)
		_ = os.Mkdir(filepath.Join(dir, "conf.d"), 0o700)
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("KRB5_CONFIG", "")
	conf, err := (&clientConfig{dir: dir, digest: sha256.New()}).loadKrb5Conf()
	if err != nil {
		t.Fatal(err)
	}
	got := fmt.Sprintln(conf.defaults["default_realm"], conf.kdcs, conf.forClient(aesTypes).ResolveRealm("kafka.b.com"))
	if want := "A.COM map[A.COM:[one.a.com:88 [::1]:750] B.COM:[two.b.com:89]] B.COM\n"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
