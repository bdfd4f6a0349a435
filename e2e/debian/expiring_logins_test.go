//go:build e2e

package debian

import (
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	iamProperties = "sasl.mechanism=AWS_MSK_IAM\n" +
		"sasl.client.callback.handler.class=software.amazon.msk.auth.iam.IAMClientCallbackHandler\n" +
		"sasl.jaas.config=software.amazon.msk.auth.iam.IAMLoginModule required "
	oauthProperties = "sasl.mechanism=OAUTHBEARER\n" +
		"sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required "
	strimziProperties = "sasl.login.callback.handler.class=" +
		"io.strimzi.kafka.oauth.client.JaasClientOauthLoginCallbackHandler\n" + oauthProperties
)

func kerberosJAAS(keytab, principal string) string {
	return fmt.Sprintf("com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true "+
		"keyTab=%q principal=%q", keytab, principal)
}

func kerberosProperties(keytab, principal string) string {
	return "sasl.mechanism=GSSAPI\nsasl.kerberos.service.name=kafka\nsasl.jaas.config=" +
		kerberosJAAS(keytab, principal) + ";"
}

// loginLab is one broker with AWS_MSK_IAM, GSSAPI and OAUTHBEARER, and the servers that issue their credentials.
type loginLab struct {
	kafka   *lab.Kafka
	secured string // the SASL listener. Its host differs from the sidecar's, because IAM and Kerberos name the host.
	kdc     *kdc
	cloud   *mockCloud
	token   string // see projectedToken
}

// A login is a properties file and the environment of its user.
type login struct {
	properties string
	env        []string
	issued     func() int // how often its credentials have been issued; may be nil
	want       string     // in the output of doctor
}

func (l login) file(t *testing.T) string {
	file := filepath.Join(rig.TempDir(t, "login"), "client.properties")
	rig.ReplaceFile(t, file, []byte("security.protocol=SASL_PLAINTEXT\n"+l.properties+"\n"))
	return file
}

func TestLoginsWithExpiringCredentials(t *testing.T) {
	if !inOfflineNamespace(t) {
		return
	}
	port, err := loopback.Reserve(1)
	rig.Check(t, err)
	plain, err := loopback.Reserve(2)
	rig.Check(t, err)
	l := &loginLab{secured: fmt.Sprint("127.0.0.2:", port),
		kdc: startKDC(t), cloud: startMockCloud(t), token: projectedToken(t)}
	t.Setenv("AWS_ENDPOINT_URL_STS", l.cloud.URL)
	t.Setenv("AWS_REGION", "eu-west-1")
	t.Setenv("KRB5_CONFIG", l.kdc.dir+"/krb5.conf")
	t.Setenv("JAVA_TOOL_OPTIONS", "-Djava.security.krb5.conf="+l.kdc.dir+"/krb5.conf")
	listeners := fmt.Sprintf("PLAINTEXT://127.0.0.1:%d,SASL://%s", plain, l.secured)
	l.kafka = rig.OwnKafkaWith(t, lab.KafkaConfig{
		Listen:    netip.MustParseAddrPort(fmt.Sprint("127.0.0.1:", plain)),
		ClassPath: rig.Paths(t).Cache + "/iam",
		Props: map[string]string{
			"listeners":                      fmt.Sprintf("%s,CONTROLLER://127.0.0.1:%d", listeners, plain+1),
			"advertised.listeners":           listeners,
			"listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL:SASL_PLAINTEXT",
			"broker.session.timeout.ms":      "60000",
			"connections.max.reauth.ms":      "5000",
			"sasl.enabled.mechanisms":        "AWS_MSK_IAM,GSSAPI,OAUTHBEARER",
			"sasl.kerberos.service.name":     "kafka",

			"listener.name.sasl.aws_msk_iam.sasl.jaas.config": "IamLoginModule required;",
			"listener.name.sasl.gssapi.sasl.jaas.config": kerberosJAAS(l.kdc.add(t, "kafka/127.0.0.2"),
				"kafka/127.0.0.2@TEST") + " isInitiator=false;",
			"listener.name.sasl.oauthbearer.sasl.jaas.config": "org.apache.kafka.common.security.oauthbearer." +
				"OAuthBearerLoginModule required unsecuredLoginStringClaim_sub=broker;",
		}})
	l.checkVerifierWithJavaClient(t)
	rig.RunPhase(t, "renewal", l.goodLogins(t), l.checkRenewal)
	rig.RunPhase(t, "failure", l.badLogins(t), l.checkFailure)
}

func staticAWSKeys(name string) []string {
	id, secret, token, _ := awsCredentials(name, time.Hour)
	return []string{"AWS_ACCESS_KEY_ID=" + id, "AWS_SECRET_ACCESS_KEY=" + secret, "AWS_SESSION_TOKEN=" + token}
}

// checkVerifierWithJavaClient proves that the broker's stand-in for MSK accepts what AWS's own client sends.
func (l *loginLab) checkVerifierWithJavaClient(t *testing.T) {
	paths, topic := rig.Paths(t), rig.CreateTopic(t, l.kafka, "listed", 1)
	args := paths.Java(lab.Newest, "128m", "org.apache.kafka.tools.TopicCommand", "--bootstrap-server", l.secured,
		"--command-config", login{properties: iamProperties + ";"}.file(t), "--list")
	args[slices.Index(args, "-cp")+1] += ":" + paths.Cache + "/iam/*"
	out, err := lab.Run(staticAWSKeys("java"), "java", args...)
	if rig.Check(t, err); !slices.Contains(strings.Fields(out), topic) {
		t.Fatalf("AWS's client did not list the topic:\n%s", out)
	}
}

func (l *loginLab) irsa(role, token string) []string {
	return []string{"AWS_ROLE_ARN=arn:aws:iam::123456789012:role/" + role, "AWS_WEB_IDENTITY_TOKEN_FILE=" + token}
}

func (l *loginLab) podIdentity(url string) []string {
	return []string{"AWS_CONTAINER_CREDENTIALS_FULL_URI=" + url + "/v1/credentials",
		"AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=" + l.token}
}

func assertionProperties(url, file string) string {
	return oauthProperties + ";\nsasl.oauthbearer.token.endpoint.url=" + url + "/tenant/oauth2/v2.0/token\n" +
		"sasl.oauthbearer.client.credentials.client.id=azure\nsasl.oauthbearer.scope=kafka/.default\n" +
		"sasl.oauthbearer.assertion.file=" + file
}

func (l *loginLab) goodLogins(t *testing.T) map[string]login {
	issued := func(kind string) func() int { return func() int { return l.cloud.add(kind, 0) } }
	cloud := strings.TrimPrefix(l.cloud.URL, "http://")
	return map[string]login{
		"IRSA": {iamProperties + ";", l.irsa("irsa", l.token), issued("irsa"), "from AWS STS at " + cloud},
		"Pod Identity": {
			oauthProperties + ";\nsasl.login.callback.handler.class=" +
				"software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler",
			l.podIdentity(l.cloud.URL), issued("agent"), "from the container credentials endpoint at " + cloud},
		"assumed role": {
			iamProperties + `awsRoleArn="arn:aws:iam::123456789012:role/assumed" awsRoleSessionName="orders" ` +
				`awsRoleExternalId="partner" awsStsRegion="eu-west-1";`,
			staticAWSKeys("base"), issued("assumed"), "as arn:aws:iam::123456789012:role/assumed"},
		"Kerberos": {kerberosProperties(l.kdc.add(t, "app"), "app@TEST"), nil,
			func() int { return l.kdc.tickets("app") }, "got a ticket for kafka/127.0.0.2 from the KDC of TEST"},
		"Azure": {assertionProperties(l.cloud.URL, l.token), nil, issued("azure"), "from the token endpoint"},
		"Strimzi": {strimziProperties + fmt.Sprintf("oauth.access.token.location=%q;", l.token), nil, nil,
			"from the token file " + l.token},
	}
}

func (l *loginLab) startSidecar(t *testing.T, c login, args ...string) *lab.Sidecar {
	s := rig.NewSidecar(t, l.secured, append(args, "--upstream-config", c.file(t))...)
	s.Command = func(cmd *exec.Cmd) { cmd.Env = append(os.Environ(), c.env...) }
	rig.Check(t, s.Start())
	rig.Check(t, s.Ready())
	return s
}

// awaitDoctor runs doctor until it prints c.want and also, and returns its output. A run may time out under load.
func (l *loginLab) awaitDoctor(t *testing.T, c login, also string) (out string) {
	bin, err := lab.Binary()
	rig.Check(t, err)
	wait.NoError(t, func() error {
		out, _ = lab.Run(c.env, bin, "doctor", "--upstream", l.secured, "--upstream-config", c.file(t))
		if !strings.Contains(out, c.want) || !strings.Contains(out, also) {
			return fmt.Errorf("doctor did not print %q and %q:\n%s", c.want, also, out)
		}
		return nil
	})
	return out
}

var loginFailure = regexp.MustCompile(`cannot log in|cannot get credentials|rejected the sidecar's login`)

// checkRenewal produces, consumes and commits for longer than any credentials and sessions last.
func (l *loginLab) checkRenewal(t *testing.T, c login) {
	name := strings.ReplaceAll(filepath.Base(t.Name()), "_", "-")
	rig.CreateTopic(t, l.kafka, name, 1)
	opened := time.Now()
	s := l.startSidecar(t, c, "--cluster", strings.ToLower(name), "--mirror-every", "500ms")
	var lost rig.Disconnects
	cl := rig.NewClient(t, s.Addr(), kgo.ConsumerGroup(name), kgo.ConsumeTopics(name), kgo.DefaultProduceTopic(name),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.FetchMaxWait(500*time.Millisecond), kgo.WithHooks(&lost))
	roundTrip := func() {
		rig.Check(t, cl.ProduceSync(rig.Context(t), kgo.StringRecord("v")).FirstErr())
		rig.Check(t, cl.PollFetches(rig.Context(t)).Err())
		rig.Check(t, cl.CommitUncommittedOffsets(rig.Context(t)))
	}
	roundTrip()
	mark := s.Mark() // on a busy machine, the very first login may time out
	lost.Store(0)
	if name == "Kerberos" {
		l.kdc.rekey(t, "app", "app.keytab")
	}
	start := time.Now()
	for ; time.Since(start) < credentialLifetime+2*time.Second; time.Sleep(100 * time.Millisecond) {
		roundTrip()
	}
	// A session ends a second after the sidecar stops using it, so on a shared machine a stalled broker can close one.
	if rig.Long && lost.Load() > 0 {
		t.Errorf("the client lost %d connections", lost.Load())
	}
	for _, line := range s.Lines()[mark:] {
		if loginFailure.MatchString(line) {
			t.Errorf("a login failed: %s", line)
		}
	}
	// Renewals are half a lifetime apart, however many logins and reloads there are.
	if most := 4 + int(2*time.Since(opened)/credentialLifetime); c.issued != nil {
		if n := c.issued(); n < 2 || n > most {
			t.Errorf("credentials were issued %d times, want 2 to %d", n, most)
		}
	}
	rig.WaitCaughtUp(t, rig.NewAdmin(t, l.kafka.Addrs()), name, name)
	l.awaitDoctor(t, c, "(Kafka 4")
}

func (l *loginLab) badLogins(t *testing.T) map[string]login {
	hung, dir := hungServer(t), rig.TempDir(t, "bad")
	file := func(name string, text []byte) string {
		rig.ReplaceFile(t, filepath.Join(dir, name), text)
		return filepath.Join(dir, name)
	}
	expired := file("expired", []byte(unsignedJWT("pod", -time.Hour)))
	foreign := file("foreign", []byte("hush-of-another-issuer"))
	stale := l.kdc.add(t, "stale")
	l.kdc.rekey(t, "stale", "current.keytab")
	process := file("aws-config", []byte("[profile broken]\ncredential_process = echo hush-output\n"))
	id, _, token, _ := awsCredentials("user", time.Hour)
	profile := file("aws-credentials", []byte("[wrong]\naws_access_key_id="+id+
		"\naws_secret_access_key=hush-guessed\naws_session_token="+token+"\n"))
	iam := iamProperties + ";"
	return map[string]login{
		"hung STS": {properties: iam, env: append(l.irsa("r", l.token), "AWS_ENDPOINT_URL_STS=http://"+hung),
			want: "AWS STS at " + hung},
		"hung agent": {properties: iam, env: l.podIdentity("http://" + hung),
			want: "the container credentials endpoint at " + hung},
		"STS rejects": {properties: iam, env: l.irsa("r", foreign), want: "InvalidIdentityToken"},
		"no AWS keys": {properties: iam, want: "the AWS credential chain"},
		"bad process": {properties: iamProperties + `awsProfileName="broken";`,
			env: []string{"AWS_CONFIG_FILE=" + process}, want: "credential_process failed"},
		"wrong AWS key": {properties: iam, env: append(staticAWSKeys("user"), "AWS_SECRET_ACCESS_KEY=hush-guessed"),
			want: "Access denied"},
		"profile overrides role": {properties: iamProperties + `awsProfileName="wrong" awsRoleArn="arn:aws:iam::1:role/r";`,
			env:  []string{"AWS_SHARED_CREDENTIALS_FILE=" + profile, "AWS_ENDPOINT_URL_STS=http://" + hung},
			want: "Access denied"},
		"hung KDC": {properties: kerberosProperties(stale, "stale"),
			env: []string{"KRB5_CONFIG=" + file("krb5.conf", krb5Conf(hung))}, want: "the KDC of TEST at " + hung},
		"stale keytab": {properties: "sasl.kerberos.principal=stale\nsasl.kerberos.keytab=" + stale,
			want: "the KDC of TEST at " + l.kdc.addr + ": log in as stale@TEST"},
		"hung endpoint": {properties: assertionProperties("http://"+hung, l.token),
			want: "the token endpoint http://" + hung},
		"endpoint rejects": {properties: assertionProperties(l.cloud.URL, foreign), want: "HTTP status 401"},
		"expired token": {properties: strimziProperties + fmt.Sprintf("oauth.access.token.location=%q;", expired),
			want: "the token file " + expired + ": the token expired"},
		"foreign token": {properties: strimziProperties + fmt.Sprintf("oauth.access.token.location=%q;", foreign),
			want: "The broker rejected the token"},
	}
}

// checkFailure expects the log and doctor to name the failing party, without a secret, and a client to be refused.
func (l *loginLab) checkFailure(t *testing.T, c login) {
	s := l.startSidecar(t, c)
	out := l.awaitDoctor(t, c, "checks failed")
	if strings.Contains(out, "(Kafka 4") {
		t.Errorf("doctor logged in:\n%s", out)
	}
	_, err := s.WaitLine(0, func(line string) bool { return strings.Contains(line, c.want) })
	rig.Check(t, err)
	record := &kgo.Record{Topic: "listed"}
	if rig.NewClient(t, s.Addr()).ProduceSync(rig.AttemptContext(t, time.Second), record).FirstErr() == nil {
		t.Error("a client produced a record")
	}
	stacks, err := s.Stacks()
	rig.Check(t, err)
	if all := out + s.Tail(1000) + stacks; strings.Contains(all, "hush") || strings.Contains(all, "eyJ") {
		t.Errorf("a secret was printed:\n%s", all)
	}
}
