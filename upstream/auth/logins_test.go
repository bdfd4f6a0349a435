package auth_test

// The tests in this package must not log in with AWS_MSK_IAM: that runs the AWS SDK, which would look for credentials
// on the network. The tests in e2e do it in a network namespace.

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jcmturner/gokrb5/v8/iana/etypeID"
	"github.com/jcmturner/gokrb5/v8/keytab"
	"github.com/offset-sidecar/offset-sidecar/upstream/auth"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
)

const (
	saslPlaintext = "security.protocol=SASL_PLAINTEXT\n"
	oauthBearer   = saslPlaintext + "sasl.mechanism=OAUTHBEARER\n"
	strimzi       = oauthBearer +
		"sasl.login.callback.handler.class=io.strimzi.kafka.oauth.client.JaasClientOauthLoginCallbackHandler\n" +
		"sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required "
	azure = oauthBearer + "sasl.login.callback.handler.class=io.github.x.WorkloadIdentityLoginCallbackHandler\n"
)

func load(t *testing.T, text string) *auth.Config {
	t.Helper()
	security, err := auth.Load(write(t, "client.properties", text))
	if err != nil {
		t.Fatalf("%v:\n%s", err, text)
	}
	return security
}

func mechanismOf(t *testing.T, security *auth.Config) string {
	t.Helper()
	client, err := kgo.NewClient(security.Opts(nil)...) // it connects only when it is used
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	return client.OptValue(kgo.SASL).([]sasl.Mechanism)[0].Name()
}

func keytabOf(t *testing.T, keyType int32) string {
	t.Helper()
	keys := keytab.New()
	err := keys.AddEntry("orders", "EXAMPLE.COM", "password", time.Now(), 1, keyType)
	file, _ := keys.Marshal()
	if err != nil {
		t.Fatal(err)
	}
	return string(file)
}

// tokenServer issues a token that describes the request. Its lifetime is fractional, as with Google's local server.
func tokenServer(t *testing.T) string {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_ = r.ParseForm()
		id, secret, _ := r.BasicAuth()
		if r.URL.Path == "/form-only" && id != "" || r.URL.Path == "/reject" {
			w.WriteHeader(http.StatusUnauthorized)
			fmt.Fprintf(w, `{"error":"invalid_client","error_description":%q}`,
				secret+r.Header.Get("Authorization")+r.PostForm.Encode())
			return
		}
		if r.URL.Path == "/id" {
			fmt.Fprint(w, `{"id_token":"identity"}`)
			return
		}
		fmt.Fprintf(w, `{"id_token":"unused","access_token":%q,"expires_in":3599.5}`,
			r.URL.Path+"|"+id+":"+secret+"|"+r.PostForm.Encode())
	}))
	t.Cleanup(server.Close)
	return server.URL
}

func TestEveryRecipeInTheGuideLoads(t *testing.T) {
	page, err := os.ReadFile("../../docs/guides/logins.md")
	if err != nil {
		t.Fatal(err)
	}
	endpoint, dir := tokenServer(t), t.TempDir()
	secured := httptest.NewTLSServer(nil)
	secured.Close()
	ca := "-----BEGIN CERTIFICATE-----\n" + base64.StdEncoding.EncodeToString(secured.Certificate().Raw) +
		"\n-----END CERTIFICATE-----\n"
	for name, text := range map[string]string{"kafka.truststore.jks": ca, "ca.crt": ca, "token": "jwt",
		"orders.keytab": keytabOf(t, etypeID.AES256_CTS_HMAC_SHA1_96), "krb5.conf": ""} {
		write(t, filepath.Join(dir, name), text)
	}
	t.Setenv("KRB5_CONFIG", "")
	t.Setenv("KAFKA_SASL_JAAS_CONFIG", `ScramLoginModule required username="orders" password="secret";`)
	var mechanisms []string
	for _, recipe := range regexp.MustCompile("(?s)```properties\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		text := regexp.MustCompile(`url=https?://[^/\s]+`).ReplaceAllString(recipe[1], "url="+endpoint)
		text = regexp.MustCompile(`/var/run/secrets/[\w./-]+`).ReplaceAllString(text, "token")
		text = strings.ReplaceAll(text, "/etc/kafka", dir)
		security, err := auth.Load(write(t, filepath.Join(dir, "client.properties"), text))
		if err != nil {
			t.Fatalf("%v:\n%s", err, recipe[1])
		}
		mechanisms = append(mechanisms, mechanismOf(t, security))
		if mechanismOf(t, security) == "OAUTHBEARER" {
			if _, err := security.CheckCredentials(t.Context(), "broker:9092"); err != nil {
				t.Errorf("%v:\n%s", err, recipe[1])
			}
		}
	}
	want := "SCRAM-SHA-512 SCRAM-SHA-512 AWS_MSK_IAM OAUTHBEARER PLAIN OAUTHBEARER OAUTHBEARER OAUTHBEARER GSSAPI"
	if got := strings.Join(mechanisms, " "); got != want {
		t.Errorf("the recipes use %s, want %s", got, want)
	}
}

func TestMechanismIsInferred(t *testing.T) {
	const handler = "software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler\n"
	const msk = oauthBearer + "bootstrap.servers=boot-x.c1.kafka-serverless.eu-west-1.amazonaws.com:9098\n"
	t.Setenv("KRB5_CONFIG", write(t, "krb5.conf", "[libdefaults]\ndefault_realm = EXAMPLE.COM"))
	keys := write(t, "keytab", keytabOf(t, etypeID.AES128_CTS_HMAC_SHA256_128))
	for _, test := range [][2]string{
		{oauthBearer + "sasl.login.callback.handler.class=" + handler + "sasl.client.callback.handler.class=" + handler +
			`sasl.jaas.config=x.OAuthBearerLoginModule required awsProfileName="p" awsDebugCreds=true;`, "AWS_MSK_IAM"},
		{msk, "AWS_MSK_IAM"},
		{msk + `sasl.jaas.config=M required awsAddDefaultProviders="false" awsShouldUseFips="true" ` +
			`awsMskRegionProvider="x.Route53RegionProvider?host=region.test";`, "AWS_MSK_IAM"},
		{msk + "sasl.oauthbearer.token.endpoint.url=file:///token", "OAUTHBEARER"},
		{saslPlaintext + "sasl.kerberos.principal=orders\nsasl.kerberos.keytab=" + keys, "GSSAPI"},
	} {
		if got := mechanismOf(t, load(t, test[0])); got != test[1] {
			t.Errorf("got %s, want %s for:\n%s", got, test[1], test[0])
		}
	}
}

func TestUnusableLoginsAreRejectedAtStartup(t *testing.T) {
	t.Setenv("AZURE_FEDERATED_TOKEN_FILE", "")
	t.Setenv("KRB5_CONFIG", write(t, "krb5.conf", "[libdefaults]\ndns_lookup_kdc = false\n"+
		"[realms]\nEXAMPLE.COM = {\nkdc = kdc.test\n}"))
	aes := keytabOf(t, etypeID.AES256_CTS_HMAC_SHA1_96)
	kerberos := func(principal, keys string) string {
		return saslPlaintext + "sasl.kerberos.principal=" + principal + "\nsasl.kerberos.keytab=" + write(t, "keytab", keys)
	}
	const endpoint = oauthBearer + "sasl.oauthbearer.token.endpoint.url="
	for _, test := range [][2]string{
		{saslPlaintext + "sasl.mechanism=AWS_MSK_IAM\nsasl.jaas.config=M required awsTypo=xyzzy;", "option awsTypo"},
		{saslPlaintext + "sasl.mechanism=GSSAPI\nsasl.jaas.config=M required useTicketCache=true;", "needs a keytab"},
		{kerberos("orders", aes), "has no realm"},
		{kerberos("orders@OTHER", aes), "no kdc for the realm OTHER"},
		{kerberos("typo@EXAMPLE.COM", aes), "no key of typo@EXAMPLE.COM, only of [orders@EXAMPLE.COM]"},
		{kerberos("orders@EXAMPLE.COM", keytabOf(t, etypeID.RC4_HMAC)), "no AES key"},
		{kerberos("orders@EXAMPLE.COM", aes[:len(aes)-20]+"xyzzy"), "damaged"},
		{azure, "AZURE_FEDERATED_TOKEN_FILE: label the pod"},
		{strimzi + ";", "oauth.token.endpoint.uri"},
		{strimzi + `oauth.token.endpoint.uri="https://a.test" oauth.client.id="a";`, "needs oauth.client.secret"},
		{endpoint + "localhost.example.com:14293", "must start with https://"},
		{endpoint + "https://user:xyzzy@a b/", "not a valid URL"},
		{endpoint + "https://a.test\nsasl.oauthbearer.assertion.private.key.file=k", "private.key.file is not supported"},
	} {
		_, err := auth.Load(write(t, "client.properties", test[0]))
		if err == nil || !strings.Contains(err.Error(), test[1]) || strings.Contains(err.Error(), "xyzzy") {
			t.Errorf("got %v, want %q and no secret, for:\n%s", err, test[1], test[0])
		}
	}
}

func TestTokenRequests(t *testing.T) {
	url, file := tokenServer(t), write(t, "token", "pod\n")
	for name, value := range map[string]string{"AZURE_AUTHORITY_HOST": url + "/", "AZURE_TENANT_ID": "tenant",
		"AZURE_CLIENT_ID": "app", "AZURE_FEDERATED_TOKEN_FILE": file, "AZURE_TOKEN_REQUEST_SCOPE": "",
		"OAUTH_CLIENT_ID": "app", "oauth.sasl.extension.zone": "z"} {
		t.Setenv(name, value)
	}
	kafka := oauthBearer + "sasl.oauthbearer.client.id=app\nsasl.oauthbearer.token.endpoint.url=" + url
	fromFile := kafka + "\nsasl.oauthbearer.assertion.file=" + file + "\n"
	endpoint := strimzi + `oauth.token.endpoint.uri="` + url + `" `
	const assertion = "|:|client_assertion=pod&client_assertion_type=" +
		"urn%3Aietf%3Aparams%3Aoauth%3Aclient-assertion-type%3Ajwt-bearer&client_id=app&grant_type=client_credentials"
	const bearer = "/|:|assertion=pod&grant_type=urn%3Aietf%3Aparams%3Aoauth%3Agrant-type%3Ajwt-bearer"
	for _, test := range [][2]string{
		{kafka + "/form-only\nsasl.oauthbearer.client.secret=s",
			"/form-only|:|client_id=app&client_secret=s&grant_type=client_credentials"},
		{fromFile, "/" + assertion},
		{fromFile + "sasl.oauthbearer.client.secret=stale", "/" + assertion},
		{kafka + "/id\nsasl.oauthbearer.client.secret=s", "identity"},
		{strings.Replace(kafka, "http://", "", 1) + "\nsasl.oauthbearer.client.secret=s",
			"/|app:s|grant_type=client_credentials"},
		{endpoint + `oauth.client.id="stale" oauth.client.secret="s" oauth.sasl.extension.zone="stale";`,
			"/|app:s|grant_type=client_credentials\x01zone=z"},
		{fromFile + "sasl.oauthbearer.grant.type=urn:ietf:params:oauth:grant-type:jwt-bearer", bearer},
		{fromFile + "sasl.oauthbearer.jwt.retriever.class=org.apache.kafka.JwtBearerJwtRetriever", bearer},
		{azure, "/tenant/oauth2/v2.0/token" + assertion + "&scope=app%2F.default"},
		{endpoint + `oauth.client.assertion.location="` + file + `";`, "/" + assertion},
		{endpoint + `oauth.client.secret="s" oauth.scope="k" oauth.audience="a" oauth.sasl.extension.pool="p";`,
			"/|app:s|audience=a&grant_type=client_credentials&scope=k\x01pool=p"},
		{endpoint + `oauth.refresh.token="r";`, "/|:|client_id=app&grant_type=refresh_token&refresh_token=r"},
		{endpoint + `oauth.password.grant.username="u" oauth.password.grant.password="p";`,
			"/|:|client_id=app&grant_type=password&password=p&username=u"},
		{strimzi + `oauth.access.token="fixed";`, "fixed"},
	} {
		security := load(t, test[0])
		if _, err := security.CheckCredentials(t.Context(), "broker:9092"); err != nil {
			t.Errorf("%v:\n%s", err, test[0])
		} else if sent := sentAuthBytes(t, security); !strings.HasSuffix(sent, "Bearer "+test[1]+"\x01\x01") {
			t.Errorf("the broker received %q, want %q", sent, test[1])
		}
	}
}

func TestRejectedClientSecretIsNotQuoted(t *testing.T) {
	url := tokenServer(t)
	security := load(t, oauthBearer+"sasl.oauthbearer.client.id=app\nsasl.oauthbearer.client.secret=xyzzy/+\n"+
		"sasl.oauthbearer.token.endpoint.url="+url+"/reject?key=plugh")
	_, err := security.CheckCredentials(t.Context(), "broker:9092")
	want := "the token endpoint " + url + `/reject: HTTP status 401: ` +
		`"invalid_client [redacted]Basic [redacted]grant_type=client_credentials"`
	if !errors.Is(err, auth.ErrNoCredentials) || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
}

func TestTokenFileMayBeEmptyWhileItIsRewritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		claims := fmt.Appendf(nil, `{"exp":%d}`, time.Now().Add(time.Hour).Unix())
		token := "e30." + base64.RawURLEncoding.EncodeToString(claims) + "."
		file := write(t, "token", "")
		security := load(t, strimzi+`oauth.access.token.location="`+file+`";`)
		expect := func(content, want string) {
			t.Helper()
			write(t, file, content)
			if got, err := security.CheckCredentials(context.Background(), ""); !strings.Contains(fmt.Sprint(got, err), want) {
				t.Errorf("got %q, %v, want %q", got, err, want)
			}
		}
		expect("", file+": it is empty")
		expect(token, "valid for 1h0m0s")
		expect("", "valid for 1h0m0s")
		time.Sleep(time.Hour)
		expect("", file+": it is empty")
		expect(token, file+": the token expired at 2000-01-01T01:00:00Z")
	})
}
