//go:build e2e

package debian

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
)

// credentialLifetime is how long the tokens, tickets and AWS credentials of these tests are valid.
const credentialLifetime = 14 * time.Second

// inOfflineNamespace reports whether the test runs in a network namespace that has only loopback. If not, it runs the
// test again in one. The AWS SDKs must never find a route to the real services.
func inOfflineNamespace(t *testing.T) bool {
	t.Helper()
	if os.Getenv("E2E_OFFLINE") != "" {
		routes, err := lab.Run(nil, "ip", "route", "show")
		if rig.Check(t, err); routes != "" {
			t.Fatalf("the namespace has routes:\n%s", routes)
		}
		return true
	}
	rig.Install(t, "logins") // the namespace cannot download anything
	bin, err := lab.Binary()
	rig.Check(t, err)
	for _, variable := range os.Environ() {
		name, _, _ := strings.Cut(variable, "=")
		if upper := strings.ToUpper(name); strings.HasPrefix(upper, "AWS_") || strings.HasSuffix(upper, "_PROXY") {
			t.Setenv(name, "")
			rig.Check(t, os.Unsetenv(name))
		}
	}
	env := []string{"E2E_OFFLINE=1", "E2E_BINARY=" + bin, "AWS_EC2_METADATA_DISABLED=true",
		"AWS_CONFIG_FILE=" + os.DevNull, "AWS_SHARED_CREDENTIALS_FILE=" + os.DevNull}
	out, err := lab.RunSlow(env, "unshare", "--net", "sh", "-c", `ip link set lo up && exec "$@"`, "sh",
		os.Args[0], "-test.v", "-test.run", "^"+t.Name()+"$")
	if t.Log(strings.ReplaceAll("\n"+out, "\n", "\n| ")); err != nil {
		t.Error("the test failed in its network namespace")
	}
	return false
}

// unsignedJWT returns a token that Kafka's default validator accepts until it expires.
func unsignedJWT(subject string, lifetime time.Duration) string {
	encode := base64.RawURLEncoding.EncodeToString
	return encode([]byte(`{"alg":"none"}`)) + "." +
		encode(fmt.Appendf(nil, `{"sub":%q,"exp":%d}`, subject, time.Now().Add(lifetime).Unix()+1)) + "."
}

// validJWT reports whether token is an unexpired result of unsignedJWT for the subject.
func validJWT(token, subject string) bool {
	var claims struct {
		Sub string
		Exp int64
	}
	_, rest, _ := strings.Cut(token, ".")
	payload, _ := base64.RawURLEncoding.DecodeString(strings.TrimSuffix(rest, "."))
	return json.Unmarshal(payload, &claims) == nil && claims.Sub == subject && claims.Exp > time.Now().Unix()
}

// projectedToken returns a file whose token is replaced before it expires, as the kubelet does.
func projectedToken(t *testing.T) string {
	file := filepath.Join(rig.TempDir(t, "token"), "token")
	rig.ReplaceFile(t, file, []byte(unsignedJWT("pod", credentialLifetime)))
	var rotating sync.WaitGroup
	t.Cleanup(rotating.Wait)
	rotating.Go(func() {
		for {
			select {
			case <-t.Context().Done():
				return
			case <-time.After(time.Second):
				rig.ReplaceFile(t, file, []byte(unsignedJWT("pod", credentialLifetime)))
			}
		}
	})
	return file
}

// mockCloud stands in for STS, the Pod Identity agent and an OAuth token endpoint. It accepts only unexpired tokens
// from projectedToken, and quotes those that it rejects, as a careless server would.
type mockCloud struct {
	*httptest.Server

	mu     sync.Mutex
	issued map[string]int // by kind of credentials
}

func startMockCloud(t *testing.T) *mockCloud {
	m := &mockCloud{issued: map[string]int{}}
	m.Server = httptest.NewServer(m)
	t.Cleanup(m.Close)
	return m
}

func (m *mockCloud) add(kind string, n int) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.issued[kind] += n
	return m.issued[kind]
}

// awsCredentials returns credentials that e2e/iam/IamLoginModule.java accepts.
func awsCredentials(name string, lifetime time.Duration) (id, secret, token, expiry string) {
	at := time.Now().Add(lifetime)
	id = fmt.Sprintf("%s-%d", name, at.UnixMilli())
	return id, "hush-key-" + id, "hush token/" + id, at.UTC().Format(time.RFC3339)
}

func (m *mockCloud) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	action, authorization := r.FormValue("Action"), r.Header.Get("Authorization")
	role := filepath.Base(r.FormValue("RoleArn"))
	switch {
	case action == "AssumeRoleWithWebIdentity" && validJWT(r.FormValue("WebIdentityToken"), "pod"),
		action == "AssumeRole" && strings.Contains(authorization, "Credential=base-") &&
			r.FormValue("RoleSessionName") == "orders" && r.FormValue("ExternalId") == "partner":
		m.add(role, 1)
		id, secret, token, expiry := awsCredentials(role, credentialLifetime)
		fmt.Fprintf(w, "<%[1]sResponse><%[1]sResult><Credentials><AccessKeyId>%s</AccessKeyId>"+
			"<SecretAccessKey>%s</SecretAccessKey><SessionToken>%s</SessionToken><Expiration>%s</Expiration>"+
			"</Credentials></%[1]sResult></%[1]sResponse>", action, id, secret, token, expiry)
	case action != "":
		w.WriteHeader(http.StatusBadRequest)
		fmt.Fprintf(w, "<ErrorResponse><Error><Code>InvalidIdentityToken</Code><Message>%s</Message></Error>"+
			"</ErrorResponse>", r.FormValue("WebIdentityToken"))
	case r.URL.Path == "/v1/credentials" && validJWT(authorization, "pod"):
		m.add("agent", 1)
		id, secret, token, expiry := awsCredentials("agent", credentialLifetime)
		fmt.Fprintf(w, `{"AccessKeyId":%q,"SecretAccessKey":%q,"Token":%q,"Expiration":%q}`, id, secret, token, expiry)
	case r.URL.Path == "/tenant/oauth2/v2.0/token" && validJWT(r.PostFormValue("client_assertion"), "pod") &&
		r.PostFormValue("client_assertion_type") == "urn:ietf:params:oauth:client-assertion-type:jwt-bearer" &&
		r.PostFormValue("grant_type") == "client_credentials" && r.PostFormValue("scope") == "kafka/.default":
		id := r.PostFormValue("client_id")
		m.add(id, 1)
		fmt.Fprintf(w, `{"access_token":%q,"expires_in":%v}`,
			unsignedJWT(id, credentialLifetime), credentialLifetime.Seconds())
	default:
		w.WriteHeader(http.StatusUnauthorized)
		fmt.Fprintf(w, `{"error":"invalid_client","error_description":%q}`, r.PostForm.Encode()+authorization)
	}
}

// hungServer returns an address that accepts TCP connections and UDP packets, and never responds.
func hungServer(t *testing.T) string {
	port, err := loopback.Reserve(1)
	rig.Check(t, err)
	addr := fmt.Sprint("127.0.0.1:", port)
	tcp, err := net.Listen("tcp", addr)
	rig.Check(t, err)
	udp, err := net.ListenPacket("udp", addr)
	rig.Check(t, err)
	t.Cleanup(func() { _, _ = tcp.Close(), udp.Close() })
	return addr
}

// kdc is MIT's KDC for the realm TEST.
type kdc struct {
	*lab.Process
	addr, dir, bin string
	env            []string
}

func krb5Conf(kdc string) []byte {
	return []byte("[libdefaults]\n default_realm = TEST\n dns_lookup_kdc = false\n" +
		"[realms]\n TEST = {\n  kdc = " + kdc + "\n }\n")
}

func startKDC(t *testing.T) *kdc {
	port, err := loopback.Reserve(1)
	rig.Check(t, err)
	paths, err := lab.Setup()
	rig.Check(t, err)
	libraries := paths.Cache + "/kdc/libraries"
	k := &kdc{addr: fmt.Sprint("127.0.0.1:", port), dir: rig.TempDir(t, "kdc"), bin: paths.Cache + "/kdc/usr/sbin"}
	k.env = []string{"KRB5_CONFIG=" + k.dir + "/krb5.conf", "KRB5_KDC_PROFILE=" + k.dir + "/kdc.conf",
		"LD_LIBRARY_PATH=" + libraries}
	rig.ReplaceFile(t, k.dir+"/krb5.conf", krb5Conf(k.addr))
	rig.ReplaceFile(t, k.dir+"/kdc.conf", fmt.Appendf(nil, "[logging]\n kdc = STDERR\n[realms]\n TEST = {\n"+
		"  kdc_listen = %[1]s\n  kdc_tcp_listen = %[1]s\n  database_name = %[2]s/db\n"+
		"  key_stash_file = %[2]s/stash\n }\n[dbmodules]\n db_module_dir = %[3]s/krb5/plugins/kdb\n",
		k.addr, k.dir, libraries))
	_, err = lab.Run(k.env, k.bin+"/kdb5_util", "create", "-s", "-P", "master")
	rig.Check(t, err)
	k.Process, err = lab.StartProcess("kdc", k.env, k.bin+"/krb5kdc", "-n")
	rig.Check(t, err)
	t.Cleanup(k.Kill)
	_, err = k.WaitLine(0, func(l string) bool { return strings.Contains(l, "commencing operation") })
	rig.Check(t, err)
	return k
}

// add creates a principal and returns its keytab.
func (k *kdc) add(t *testing.T, principal string) string {
	_, err := lab.Run(k.env, k.bin+"/kadmin.local", "addprinc", "-randkey", "+requires_preauth",
		"-maxlife", credentialLifetime.String(), principal)
	rig.Check(t, err)
	return k.rekey(t, principal, strings.ReplaceAll(principal, "/", "-")+".keytab")
}

// rekey gives a principal new keys, adds them to a keytab, and returns its path.
func (k *kdc) rekey(t *testing.T, principal, keytab string) string {
	_, err := lab.Run(k.env, k.bin+"/kadmin.local", "ktadd", "-k", k.dir+"/"+keytab, principal)
	rig.Check(t, err)
	return k.dir + "/" + keytab
}

// tickets returns how many service tickets a principal has received.
func (k *kdc) tickets(principal string) (n int) {
	for _, line := range k.Lines() {
		if strings.Contains(line, "ISSUE") && strings.Contains(line, " "+principal+"@TEST for kafka/") {
			n++
		}
	}
	return n
}
