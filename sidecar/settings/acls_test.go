package settings

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func loginFile(t *testing.T) string {
	path := filepath.Join(t.TempDir(), "client.properties")
	text := "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=u\nsasl.password=p\n"
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestClientACLsNeedAuthenticatedPeersAndALogin(t *testing.T) {
	const token = "a token that is long enough"
	for _, c := range []struct {
		values map[string]string
		want   string // "" if valid
	}{
		{map[string]string{"upstream-config": loginFile(t)}, "--join-token-file"},
		{map[string]string{"upstream-config": loginFile(t), "insecure-peers": "true"}, "--join-token-file"},
		{map[string]string{"join-token": token}, "--upstream-offsets off"},
		{map[string]string{"join-token": token, "upstream-offsets": "off"}, ""},
		{map[string]string{"join-token": token, "upstream-config": loginFile(t)}, ""},
	} {
		c.values["upstream"], c.values["client-acls"] = "a:1", "upstream"
		config, err := Load("run", []Source{MapSource(c.values)})
		if err != nil {
			t.Fatal(err)
		}
		if err = config.Validate(true); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%v: %v", c.values, err)
		}
	}
}

func TestClientACLsDoNotExposeTheLogin(t *testing.T) {
	for mode, want := range map[string]bool{"off": true, "upstream": false} {
		c := loadValid(t, nil, map[string]string{"listen": "0.0.0.0:19092", "advertise-clients": "host", "client-acls": mode,
			"upstream-config": loginFile(t), "join-token": "a token that is long enough"})
		if c.ExposesLogin() != want {
			t.Errorf("--client-acls %s: ExposesLogin is %t", mode, !want)
		}
	}
}
