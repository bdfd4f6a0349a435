package auth_test

import (
	"encoding/binary"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/upstream/auth"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// write writes a file for the test and returns its path.
func write(t *testing.T, name, text string) string {
	t.Helper()
	if !filepath.IsAbs(name) {
		name = filepath.Join(t.TempDir(), name)
	}
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

func TestInvalidPropertiesAreRejected(t *testing.T) {
	certificates := write(t, "store.jks", "\xfe\xed\xfe\xed")
	const sasl = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n"
	const providers = sasl + "sasl.username=app\nconfig.providers=p\nconfig.providers.p.class=org.apache.kafka.common.config.provider."
	for text, wantErr := range map[string]string{
		"spring.kafka.properties.security.protocol=SASL_SSL":                  `without the prefix "spring.kafka.properties."`,
		"kafka.sasl.jaas.config=xyzzy":                                        `without the prefix "kafka."`,
		"KAFKA_SECURITY_PROTOCOL=SSL":                                         "KAFKA_SECURITY_PROTOCOL is not read",
		"{\n\"security.protocol\": \"SSL\"\n}":                                "with Kafka's own keys",
		"sasl.mechanism=PLAIN\nsasl.password=xyzzy":                           "security.protocol is missing, so sasl.mechanism would be ignored",
		"ssl.ca.location=ca.pem":                                              "security.protocol is missing, so ssl.ca.location would be ignored",
		"security.protocol=TLS":                                               "one of PLAINTEXT, SSL, SASL_PLAINTEXT, SASL_SSL",
		"security.protocol=SSL\nssl.truststore.location=" + certificates:      "keytool -exportcert",
		"security.protocol=SSL\nssl.ca.location=/none":                        "ssl.ca.location: open /none",
		"security.protocol=SSL\nssl.ca.pem=nothing":                           "no certificate",
		"security.protocol=SSL\nssl.key.pem=nothing":                          "certificate and key",
		"security.protocol=SASL_SSL":                                          "sasl.mechanism is missing",
		"security.protocol=SASL_SSL\nsasl.mechanism=NTLM":                     `"NTLM"`,
		"security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nsasl.username=app": "password is missing",
		"security.protocol=SASL_SSL\nsasl.mechanism=OAUTHBEARER":              "sasl.oauthbearer.token.endpoint.url",
		"security.protocol=SASL_SSL\nsasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=https://a.test/t":           "client.id",
		sasl + `sasl.jaas.config=org.example.Vault required path="/kafka";`:                                                      "org.example.Vault",
		sasl + `sasl.jaas.config=x.PlainLoginModule required username="app" password="xyzzy"plugh";`:                             "sasl.jaas.config: syntax error: expected MODULE",
		sasl + "sasl.username=app\nsasl.password=xyzzy\nsasl.client.callback.handler.class=org.example.Own":                      "sasl.client.callback.handler.class is org.example.Own",
		strings.Replace(sasl, "PLAIN\n", "GSSAPI\n", 1):                                                                          "needs a keytab",
		strings.Replace(sasl, "PLAIN\n", "OAUTHBEARER\n", 1) + "sasl.oauthbearer.extensions=auth=x":                              `"auth"`,
		providers + "EnvVarConfigProvider\nsasl.password=${p:NOT_SET_ANYWHERE}":                                                  "sasl.password: ${p:NOT_SET_ANYWHERE}: the environment variable NOT_SET_ANYWHERE is not set",
		providers + "EnvVarConfigProvider\nconfig.providers.p.param.allowlist.pattern=KAFKA_.*\nsasl.password=${p:HOME}":         "allowlist.pattern does not allow the environment variable HOME",
		providers + "FileConfigProvider\nsasl.password=${p:/none:x}":                                                             "open /none",
		providers + "FileConfigProvider\nsasl.password=${p:" + write(t, "other.properties", "y=1") + ":x}":                       "has no property x",
		providers + "FileConfigProvider\nconfig.providers.p.param.allowed.paths=/usr\nsasl.password=${p:" + certificates + ":x}": "allowed.paths does not allow",
		providers + "DirectoryConfigProvider\nsasl.password=${p:/usr:../etc/hostname}":                                           "is not the name of a file",
		providers + "VaultConfigProvider\nsasl.password=${p:x:y}":                                                                "VaultConfigProvider",
	} {
		_, err := auth.Load(write(t, "client.properties", text))
		if err == nil || !strings.Contains(err.Error(), wantErr) {
			t.Errorf("%q: got %v, want an error containing %q", text, err, wantErr)
		} else if strings.Contains(err.Error(), "xyzzy") || strings.Contains(err.Error(), "plugh") {
			t.Errorf("the error reveals the password: %v", err)
		}
	}
}

// login returns the SASL bytes that a broker receives from a client with this properties file.
func login(t *testing.T, file string) string {
	t.Helper()
	security, err := auth.Load(file)
	if err != nil {
		t.Errorf("%s: %v", file, err)
		return ""
	}
	return sentAuthBytes(t, security)
}

func sentAuthBytes(t *testing.T, security *auth.Config) string {
	t.Helper()
	ours, theirs := net.Pipe()
	received := make(chan string, 1)
	go func() { received <- authenticator(theirs) }()
	_, _ = security.Authenticate(t.Context(), ours, "broker:9092") // for SCRAM, only the first message
	return <-received
}

// Each file is valid for the Java client or librdkafka. The Java client's expected bytes were observed with Kafka 4.3.
func TestLoginWithJavaAndLibrdkafkaProperties(t *testing.T) {
	t.Setenv("KAFKA_PASSWORD", `s3c\"ret`)
	t.Setenv("OTHER_PASSWORD", "other")
	secrets := write(t, "secrets.properties", "password=gr\\u00fcn\nkey\\:2=two\n")
	dir := filepath.Dir(write(t, "password", "of-a-file\n"))
	const module = "org.apache.kafka.common.security.plain.PlainLoginModule required "
	const plain = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n"
	const providers = plain + "config.providers=env, file,dir\nconfig.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider\n" +
		"config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider\n" +
		"config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider\nsasl.jaas.config=" + module
	const scram = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\nsasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required "
	token := "security.protocol=SASL_PLAINTEXT\nsasl.oauthbearer.token.endpoint.url=file://" + write(t, "token", "jwt") + "\n"
	for name, test := range map[string]struct{ text, want string }{
		"CRLF line endings":          {strings.ReplaceAll(plain+"sasl.jaas.config="+module+"\\\n  username=\"a\" \\\n  password=\"s3cret\";\n", "\n", "\r\n"), "\x00a\x00s3cret"},
		"CR line endings":            {strings.ReplaceAll(plain+"sasl.jaas.config="+module+"\\\n  username=\"a\" \\\n  password=\"s3cret\";\n", "\n", "\r"), "\x00a\x00s3cret"},
		"Latin-1 in a comment":       {plain + "# gr\xfcn\nsasl.jaas.config=" + module + `username="a" password="gr\u00fcn";`, "\x00a\x00grün"},
		"UTF-8 with a BOM":           {"\ufeff" + plain + "sasl.jaas.config=" + module + "username=\"a\" password=\"grün\";", "\x00a\x00grün"},
		"escapes":                    {plain + "sasl.jaas.config=" + module + `username='a' password="a\\$b\\tc";`, "\x00a\x00a$b\tc"},
		"librdkafka, spaces":         {plain + "sasl.username=a \nsasl.password=b ", "\x00a\x00b "},
		"environment":                {providers + `username="a" password="${env:OTHER_PASSWORD}";`, "\x00a\x00other"},
		"JAAS escapes in a variable": {providers + `username="a" password="${env:KAFKA_PASSWORD}";`, "\x00a\x00s3c\"ret"}, // as in Java
		"file provider":              {providers + `username="${file:` + secrets + `:key:2}" password="${file:` + secrets + `:password}";`, "\x00two\x00grün"},
		"directory provider":         {providers + `username="a" password="${dir:` + dir + `:password}";`, "\x00a\x00of-a-file"},
		"no such provider":           {providers + `username="a" password="${vault:x:y}";`, "\x00a\x00${vault:x:y}"},
		"no providers":               {plain + "sasl.jaas.config=" + module + `username="a" password="${env:OTHER_PASSWORD}";`, "\x00a\x00${env:OTHER_PASSWORD}"},
		"a delegation token":         {scram + `username="id" password="hmac" tokenauth="true";`, ",tokenauth=true"},
		"extensions":                 {token + "sasl.mechanism=OAUTHBEARER\nsasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required extension_logicalCluster='lkc-1' extension_pool='p';", "Bearer jwt\x01logicalCluster=lkc-1\x01pool=p\x01\x01"},
		"librdkafka extensions":      {token + "sasl.mechanisms=OAUTHBEARER\nsasl.oauthbearer.method=OIDC\nsasl.oauthbearer.extensions=logicalCluster=lkc-1,pool=a=b", "Bearer jwt\x01logicalCluster=lkc-1\x01pool=a=b\x01\x01"},
	} {
		if sent := login(t, write(t, "client.properties", test.text)); !strings.Contains(sent+"|", test.want) || strings.HasPrefix(test.want, "\x00") && !strings.HasSuffix(sent, test.want) {
			t.Errorf("%s: the broker received %q, want %q", name, sent, test.want)
		}
	}
}

// A password stored in a separate file is reloaded when that file changes.
func TestReferencedPasswordFileIsReloaded(t *testing.T) {
	secrets := write(t, "secrets", "password=old")
	file := write(t, "client.properties", "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=app\nsasl.password=${file:"+secrets+":password}\n"+
		"config.providers=file\nconfig.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider\n")
	synctest.Test(t, func(t *testing.T) {
		security, err := auth.Load(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, password := range []string{"old", "new"} {
			write(t, secrets, "password="+password)
			time.Sleep(time.Minute)
			if sent := sentAuthBytes(t, security); !strings.HasSuffix(sent, "\x00app\x00"+password) {
				t.Errorf("the broker received %q, want %q", sent, password)
			}
		}
	})
}

// Tokens come from an endpoint or a file. The broker limits the session's lifetime.
func TestOAuthTokens(t *testing.T) {
	issueToken := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if id, secret, _ := r.BasicAuth(); id != "app" || secret != "secret" || r.FormValue("scope") != "kafka" {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		if r.URL.Path == "/form" {
			w.WriteHeader(http.StatusCreated)
			fmt.Fprint(w, "access_token=of-form&expires_in=60")
			return
		}
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, `{"access_token":"of-endpoint","token_type":"bearer","expires_in":60}`)
	})
	endpoint, secured := httptest.NewServer(issueToken), httptest.NewTLSServer(issueToken)
	defer endpoint.Close()
	defer secured.Close()
	ca := write(t, "ca.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secured.Certificate().Raw})))
	const both = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url="
	const jaas = "\nsasl.jaas.config=org.example.Module required clientId=\"app\" clientSecret=\"secret\" scope=\"kafka\""
	const librdkafka = "\nsasl.oauthbearer.method=oidc\nsasl.oauthbearer.client.id=app\nsasl.oauthbearer.client.secret=secret\nsasl.oauthbearer.scope=kafka\n"
	for rest, token := range map[string]string{
		endpoint.URL + jaas + ";":           "of-endpoint",
		endpoint.URL + "/form" + jaas + ";": "of-form",
		secured.URL + jaas + " ssl.truststore.type=PEM ssl.truststore.location=\"" + ca + "\";": "of-endpoint",
		endpoint.URL + librdkafka:                            "of-endpoint",
		secured.URL + librdkafka + "https.ca.location=" + ca: "of-endpoint",
		"file://" + write(t, "token", "of-file\n"):           "of-file",
	} {
		security, err := auth.Load(write(t, "client.properties", both+rest))
		if err != nil {
			t.Fatal(err)
		}
		ours, theirs := net.Pipe()
		received := make(chan string, 1)
		go func() { received <- authenticator(theirs) }()
		until, err := security.Authenticate(t.Context(), ours, "broker:9092")
		if left := time.Until(until); err != nil || left > time.Minute || left < 50*time.Second {
			t.Errorf("logged in for %v: %v", left, err)
		}
		if got := <-received; !strings.Contains(got, "Bearer "+token+"\x01") {
			t.Errorf("the broker received %q, want %s", got, token)
		}
	}
}

// A file: URL has no relative form. Kafka's Java client also fails on one at startup.
func TestTokenFileURLNeedsAnAbsolutePath(t *testing.T) {
	const key = "sasl.oauthbearer.token.endpoint.url"
	const properties = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n" + key + "="
	for _, url := range []string{"file:token", "file:./token", "file://token", "file:"} {
		_, err := auth.Load(write(t, "client.properties", properties+url))
		want := fmt.Sprintf("%s is %q: a token file needs an absolute path", key, url)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error containing %q", url, err, want)
		}
	}
	for _, scheme := range []string{"file:", "file://"} {
		file := write(t, "client.properties", properties+scheme+write(t, "token", "jwt"))
		if sent := login(t, file); !strings.Contains(sent, "Bearer jwt\x01") {
			t.Errorf("%s: the broker received %q, want the file's token", scheme, sent)
		}
	}
}

// authenticator accepts any login with a one-minute session, and returns the SASL bytes that it received.
func authenticator(conn net.Conn) string {
	defer func() { _ = conn.Close() }()
	sent := ""
	for _, req := range []kmsg.Request{kmsg.NewPtrSASLHandshakeRequest(), kmsg.NewPtrSASLAuthenticateRequest()} {
		var size [4]byte
		if _, err := io.ReadFull(conn, size[:]); err != nil {
			return err.Error()
		}
		frame := make([]byte, binary.BigEndian.Uint32(size[:]))
		if _, err := io.ReadFull(conn, frame); err != nil {
			return err.Error()
		}
		sent += string(frame)
		req.SetVersion(1)
		response := req.ResponseKind()
		if login, ok := response.(*kmsg.SASLAuthenticateResponse); ok {
			login.SessionLifetimeMillis = time.Minute.Milliseconds()
		}
		body := response.AppendTo(append([]byte{0, 0, 0, 0}, frame[4:8]...))
		binary.BigEndian.PutUint32(body, uint32(len(body)-4))
		if _, err := conn.Write(body); err != nil {
			return err.Error()
		}
	}
	return sent
}

func TestFileWithoutSettingsForKafkaMeansPlaintext(t *testing.T) {
	for _, text := range []string{
		"", "server.ssl.key-store=web.p12", "kafka.security.protocol=PLAINTEXT\nsasl.mechanism=",
		"security.protocol=PLAINTEXT\nsasl.mechanism=PLAIN\nproducer.security.protocol=SSL",
	} {
		if _, err := auth.Load(write(t, "client.properties", text)); err != nil {
			t.Errorf("%q: %v", text, err)
		}
	}
}
