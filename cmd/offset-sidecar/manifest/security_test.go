package manifest

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
)

const providers = `config.providers=env,dir
config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider
config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider`

const plainLogin = "security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nsasl.username=shop\nsasl.password=p"

// withMountedFile returns a Deployment that mounts a file with the given content.
func withMountedFile(content string) string {
	return deployment("web", "volumeMounts: [{name: v, mountPath: /etc/web}]",
		"volumes: [{name: v, configMap: {name: c}}]") +
		document("ConfigMap", "c", fmt.Sprintf("data: {web.yml: %q}", content))
}

func TestSecuredKafkaNeedsUpstreamConfig(t *testing.T) {
	const fix = "--upstream-config web-sidecar.properties\n"
	for _, input := range []string{
		deployment("web", env("KAFKA_URL=kafka:9092", "KAFKA_SECURITY_PROTOCOL=SASL_SSL")),
		deployment("web", env("KAFKA_URL=kafka:9092", "KAFKA_SECURITY_PROTOCOL=SASL_PLAINTEXT")),
		deployment("web", env("KAFKA_URL", "KAFKA_SSL=true")),
		deployment("web", env("KAFKA_URL=SSL://kafka:9092")),
		deployment("web", env("KAFKA_URL=kafka+ssl://kafka:9092,kafka+ssl://b:9092")),
		deployment("web", env("KAFKA_URL=kafka:9092", "P=SSL", "KAFKA_SECURITY_PROTOCOL=$(P)")),
		deployment("web", env(`JSON={"kafka":{"bootstrap-servers":"kafka:9092","security":{"protocol":"SSL"}}}`)),
		withMountedFile(`{"kafka" : {"brokers" : "kafka:9092", "retry" : {}, "tls" : {"enabled" : true}}}`),
		deployment("web", env("Kafka__SecurityProtocol=SaslSsl")),
		deployment("web", "args: [-b, 'kafka:9092', -X, security.protocol=ssl]"),
		withMountedFile("bootstrap-servers: kafka:9092\nsecurity:\n  protocol: SASL_SSL"),
		withMountedFile("bootstrap-servers: kafka:9092\nsecurity:\n  protocol: SSL"),
	} {
		rewire(t, input, "kafka:9092").refuses(fix)
		rewire(t, input, "kafka:9092", loginFlag(t)).refuses("has no security.protocol")
		rewire(t, input, "kafka:9092", loginFlag(t, "security.protocol=PLAINTEXT"), assumed).succeeds()
	}

	for upstream, want := range map[string]string{
		"example.confluent.cloud:9092":                   "sasl.password=FILL_IN",
		"b-1.example.kafka.eu-west-1.amazonaws.com:9098": "sasl.mechanism=AWS_MSK_IAM",
		"example.servicebus.windows.net:9093":            "--bootstrap-expect 1",
		"kafka.example.com:443":                          "security.protocol=SSL",
	} {
		rewire(t, bare, upstream).refuses(fix, want)
	}
}

func TestEventHubsNeedsBootstrapExpect(t *testing.T) {
	const upstream = "example.servicebus.windows.net:9093"
	rewire(t, bare, upstream, loginFlag(t, plainLogin)).refuses("--bootstrap-expect 1")
	rewire(t, bare, upstream, loginFlag(t, plainLogin), "--bootstrap-expect=1").succeeds()
}

func TestWeakSignsOfSecurityOnlyWarn(t *testing.T) {
	const warning = "Kafka may need TLS or a login"
	rewire(t, bare, "kafka:9093").succeeds(warning)
	rewire(t, deployment("web", env("TRUSTSTORE_PATH=/trust.jks")), "kafka:9092").succeeds(warning)
	rewire(t, deployment("web", env("KAFKA_SECURITY_PROTOCOL")), "kafka:9092").succeeds(warning)

	rewire(t, bare, "b-1.example.kafka.eu-west-1.amazonaws.com:9092").succeeds().neverSays(warning)
	rewire(t, withMountedFile("# security.protocol=SASL_SSL"), "kafka:9092").succeeds().neverSays(warning)
}

func TestSuggestedLoginReusesTheApplicationsVariables(t *testing.T) {
	input := deployment("web", env("KAFKA_URL=kafka:9093", "KAFKA_SECURITY_PROTOCOL=SaslSsl",
		"KAFKA_SASL_MECHANISM=ScramSha512", "KAFKA_SASL_JAAS_CONFIG", "KAFKA_SSL_TRUSTSTORE_CERTIFICATES",
		"DB_PASSWORD", "OUT_KAFKA_URL=b:9093", "OUT_SECURITY_PROTOCOL=SASL_SSL", "OUT_SASL_JAAS_CONFIG"))
	lines := suggestedLogin(t, input)

	result := rewire(t, input, "kafka:9093", loginFlag(t, lines...)).
		succeeds("shares the application's KAFKA_SASL_JAAS_CONFIG, KAFKA_SSL_TRUSTSTORE_CERTIFICATES.\n").
		neverSays("Warning")
	references := result.fields("valueFrom", "initContainers", 0, "env")
	expect(t, references[len(references)-2], "map[secretKeyRef:map[key:KAFKA_SASL_JAAS_CONFIG name:s]]")

	rewire(t, input+document("KafkaUser", "s", ""), "kafka:9093", loginFlag(t, lines...)).
		succeeds("KafkaUser s:", "name: __offset_sidecar.web, patternType: prefix").neverSays("kafka-acls.sh")
}

func TestSidecarKeepsTheOriginalOfARewiredVariable(t *testing.T) {
	input := deployment("web", env("KAFKA_URL=kafka:9092", "SECURITY_PROTOCOL=SSL", "PEM", "CA=$(PEM)"))
	login := loginFlag(t, providers, "security.protocol=${env:SECURITY_PROTOCOL}", "ssl.ca.pem=${env:CA}")
	result := outcome{t: t, stdout: generate(t, input, "--rewire", login)}

	expect(t, result.values(), "SIDECAR PLAINTEXT <nil> $(PEM)")
	values := result.fields("value", "initContainers", 0, "env")
	expect(t, values[len(values)-3:], "[SSL <nil> $(PEM)]")
}

func TestLoginFindsVariablesInEnvFrom(t *testing.T) {
	input := deployment("web", "envFrom: [{prefix: APP_, secretRef: {name: s}}]")
	login := loginFlag(t, providers, plainLogin, "sasl.password=${env:APP_PASSWORD}")
	result := rewire(t, input, "kafka:9092", login, assumed).succeeds()
	expect(t, result.pod("web", "spec", "initContainers", 0, "envFrom"), "[map[prefix:APP_ secretRef:map[name:s]]]")

	result = rewire(t, input+document("Secret", "s", "stringData: {PASSWORD: hunter2}"), "kafka:9092", login).succeeds()
	references := result.fields("valueFrom", "initContainers", 0, "env")
	expect(t, references[len(references)-1], "map[secretKeyRef:map[key:PASSWORD name:s]]")
	expect(t, strings.Count(result.stdout+result.stderr, "hunter2"), "1")
}

func TestLoginSharesTheApplicationsMounts(t *testing.T) {
	const mounts = "volumeMounts: [{name: ca, mountPath: /kafka/ca.crt, subPath: ca.crt}, " +
		"{name: user, mountPath: /etc/user/}, {name: db, mountPath: /etc/us}], "
	input := deployment("web", mounts+env("CA=/kafka/ca.crt"), "volumes: [{name: user, secret: {defaultMode: 0400}}]")
	local := cmdtest.File(t, "keystore.pem", "")
	login := loginFlag(t, providers, plainLogin,
		"sasl.password=${dir:/etc/user:password}", "ssl.ca.location=${env:CA}", "ssl.keystore.location="+local)

	result := rewire(t, input, "kafka:9092", login).
		succeeds("client.properties --from-file="+local+"\n", "unable to read the volume user")
	expect(t, result.fields("mountPath", "initContainers", 0, "volumeMounts"),
		"[/data /offset-sidecar-kafka /etc/user/ /kafka/ca.crt]")
	expect(t, result.pod("web", "spec", "initContainers", 0, "volumeMounts", 3, "subPath"), "ca.crt")
	expect(t, result.pod("web", "spec", "initContainers", 0, "args", 2),
		"--upstream-config=/offset-sidecar-kafka/client.properties")
}

func TestSidecarStartsAfterTheContainerThatBuildsItsTrustStore(t *testing.T) {
	const mount = "volumeMounts: [{name: trust, mountPath: /trust}]"
	input := deployment("web", mount,
		"volumes: [{name: trust, emptyDir: {}}]", "initContainers: [{name: keytool, "+mount+"}, {name: migrate}]")
	login := loginFlag(t, "security.protocol=SSL", "ssl.truststore.location=/trust/store.jks")
	result := outcome{t: t, stdout: generate(t, input, login)}
	expect(t, result.fields("name", "initContainers"), "[keytool offset-sidecar migrate]")

	input = deployment("web", mount, "volumes: [{name: trust, emptyDir: {}}]")
	rewire(t, input, "kafka:9092", login).refuses("nor in a volume when Deployment/web starts")
}

func TestLoginThatCannotWorkInThePodIsRefused(t *testing.T) {
	input := deployment("web", env("PASSWORD", "CA_PATH"))
	for line, want := range map[string]string{
		"sasl.username=${env:NOT_DEFINED}":                             "defines the variable NOT_DEFINED",
		"sasl.username=FILL_IN":                                        "replace each FILL_IN",
		"config.providers=":                                            "add the lines config.providers=env",
		"ssl.ca.location=/in/the/image":                                "/in/the/image is neither on this machine",
		"ssl.ca.location=${env:CA_PATH}":                               "write the path itself",
		"sasl.mechanism=SCRAM":                                         `"SCRAM" is not supported`,
		"sasl.login.class=Custom":                                      "Custom, which is not supported",
		"security.protocol=TLS":                                        "must be one of",
		"sasl.mechanism=OAUTHBEARER":                                   "sasl.oauthbearer.token.endpoint.url is missing",
		"sasl.mechanism=GSSAPI":                                        "needs a keytab",
		"security.protocol=":                                           "security.protocol is missing",
		"sasl.mechanism=AWS_MSK_IAM\nsasl.jaas.config=M required a=b;": "a is not supported for IAM",
		"sasl.mechanism=OAUTHBEARER\nsasl.login.callback.handler.class=" + strimziHandler: "needs oauth.access.token",
		"sasl.username=": "the user name or password is missing",
	} {
		login := loginFlag(t, providers, plainLogin, "sasl.password=${env:PASSWORD}", line)
		rewire(t, input, "kafka:9092", login).refuses(want)
	}
}

func TestExtraACLsArePrinted(t *testing.T) {
	const lease = "--operation Read --group __offset_sidecar.orders\n"
	const election = "--operation Write --topic __offset_sidecar.orders\n"
	login := loginFlag(t, plainLogin)
	rewire(t, client, "kafka:9092", login, "--cluster=orders").succeeds("User:shop", lease, election)
	rewire(t, client, "kafka:9092", login, "--cluster=orders", "--bootstrap-expect=3").
		succeeds(lease).neverSays(election)
	rewire(t, workloadOf("Deployment", threeReplicas, ""), "kafka:9092", login, "--upstream-offsets=off", "--bootstrap-expect=3").
		succeeds().neverSays("kafka-acls")
}

func TestUserIsToldToChangeAProtocolThatIsOutOfReach(t *testing.T) {
	for input, want := range map[string]string{
		client: "is not in the input",
		deployment("web", env("KAFKA_URL", "SECURITY_PROTOCOL")):               "SECURITY_PROTOCOL: from the Secret s",
		deployment("web", env("SECURITY_PROTOCOL=SSL")):                        "SECURITY_PROTOCOL: SSL\n",
		withMountedFile("bootstrap.servers=kafka:9092\nsecurity.protocol=SSL"): "SSL in web.yml",
	} {
		rewire(t, input, "kafka:9092", loginFlag(t, plainLogin), assumed).succeeds("by hand to PLAINTEXT", want)
	}
}

func TestSecondRunMustNotDropTheLogin(t *testing.T) {
	first := rewire(t, client, "kafka:9092", loginFlag(t, plainLogin)).succeeds()
	rewire(t, first.stdout, "kafka:9092").refuses("--upstream-config client.properties")
	rewire(t, first.stdout, "plain:9092").succeeds()
}

// The application happens to mount a volume at the directory in which the user works.
func TestRelativePathIsNeverTakenFromAVolume(t *testing.T) {
	login := cmdtest.File(t, "client.properties", providers+"\n"+plainLogin+"\nsasl.password=${dir:.:password}")
	dir := filepath.Dir(login)
	if err := os.WriteFile(filepath.Join(dir, "password"), []byte("p"), 0o600); err != nil {
		t.Fatal(err)
	}

	input := deployment("web", "volumeMounts: [{name: v, mountPath: "+dir+"}]")
	rewire(t, input, "kafka:9092", "--upstream-config", login).succeeds("--from-file=" + dir).neverSays("shares")
}

func TestUserNameWithPasswordNeedsALogin(t *testing.T) {
	with := func(more ...string) string {
		return deployment("web", env(append([]string{"KAFKA_URL=kafka:9092", "KAFKA_USER=shop"}, more...)...))
	}
	rewire(t, with("KAFKA_PASSWORD"), "kafka:9092").
		refuses("sasl.password=${env:KAFKA_PASSWORD}", "sasl.mechanism=FILL_IN", "The protocol is a guess")
	rewire(t, with("KAFKA_PASSWORD"), "kafka:9092", loginFlag(t, "security.protocol=PLAINTEXT")).succeeds()

	for _, unused := range []string{
		with("DB_PASSWORD"),
		with("KAFKA_PASSWORD="),
		with("KAFKA_PASSWORD", "KAFKA_SECURITY_PROTOCOL=PLAINTEXT"),
		with("KAFKA_PASSWORD", "KAFKA_SASL_ENABLED=false"),
		with("OUT_KAFKA_URL=other:9092", "OUT_KAFKA_PASSWORD"),
	} {
		rewire(t, unused, "kafka:9092").succeeds()
	}
}

func TestSuggestedLoginAsksForMissingStorePasswords(t *testing.T) {
	suggest := func(variables ...string) outcome {
		input := deployment("web", env(append(variables, "KAFKA_URL=SSL://kafka:9092")...))
		return rewire(t, input, "kafka:9092").refuses()
	}
	suggest("TRUSTSTORE_PATH=/ca.jks", "KEYSTORE_PATH=file:/user.p12").
		says("ssl.truststore.password=FILL_IN", "ssl.keystore.password=FILL_IN")
	suggest("KEYSTORE_PATH").says("ssl.keystore.password=FILL_IN").neverSays("truststore")
	suggest("TRUSTSTORE_PATH=/ca.jks", "TRUSTSTORE_PASSWORD").neverSays("FILL_IN")
	suggest("TRUSTSTORE_PATH=/ca.crt").neverSays("FILL_IN")
	suggest("KAFKA_CA_FILE=/tls/ca").neverSays("FILL_IN")
}

func TestLoginGetsASecretOfItsOwnAndKeepsThatOfAnEarlierVersion(t *testing.T) {
	const volume = "map[name:offset-sidecar-kafka projected:map[sources:[" +
		"map[secret:map[name:web-kafka optional:true]] map[secret:map[name:web-sidecars-login optional:true]]]]]"
	input := deployment("web", directEnv, "volumes: [{name: offset-sidecar-kafka, secret: {secretName: web-kafka}}]")
	result := rewire(t, input, "kafka:9092", loginFlag(t, plainLogin)).
		succeeds("create secret generic web-sidecars-login").neverSays("web-kafka")
	expect(t, result.pod("web", "spec", "volumes", 0), volume)
}

func TestSuggestedLoginAsksForMountedCertificates(t *testing.T) {
	const ca, certificate, key = "ssl.ca.location=FILL_IN", "ssl.certificate.location=FILL_IN", "ssl.key.location=FILL_IN"
	suggest := func(source string, variables ...string) outcome {
		container := env(append(variables, "KAFKA_URL=kafka:9092")...) + ", volumeMounts: [{name: v, mountPath: /pki}]"
		return rewire(t, deployment("web", container, "volumes: [{name: v, "+source+": {}}]"), "kafka:9092").refuses()
	}
	const tls, sasl = "SECURITY_PROTOCOL=SSL", "SECURITY_PROTOCOL=SASL_SSL"

	suggest("secret", tls, "ROOTS=/pki/a", "IDENTITY=/pki/b").says(ca, certificate, key, "may be in /pki")
	suggest("csi", tls, "KAFKA_CA_FILE=/pki/ca.crt").says(certificate, key).neverSays(ca)
	suggest("secret", tls, "KEYSTORE_PATH=/pki/user.pem").says(ca).neverSays(key)
	suggest("configMap", sasl).says(ca).neverSays(key)
	suggest("secret", sasl, "SSL_CERTIFICATE_LOCATION=/pki/b").says(key).neverSays(certificate)
	suggest("secret", "SECURITY_PROTOCOL=SASL_PLAINTEXT").neverSays("location")
	suggest("emptyDir", tls).neverSays("FILL_IN")
}

// suggestedLogin returns the lines of the properties file that 'manifest' suggests for an input.
func suggestedLogin(t *testing.T, input string) (lines []string) {
	refusal := rewire(t, input, "kafka:9093").refuses()
	for _, match := range regexp.MustCompile(`(?m)^    '?(.*?)'? \\$`).FindAllStringSubmatch(refusal.stderr, -1) {
		lines = append(lines, match[1])
	}
	return lines
}

const strimziHandler = "io.strimzi.kafka.oauth.client.JaasClientOauthLoginCallbackHandler"

func TestSuggestedOAuthLoginGetsAllItsVariables(t *testing.T) {
	const handler = "KAFKA_SASL_LOGIN_CALLBACK_HANDLER_CLASS="
	for _, variables := range [][]string{
		{handler + strimziHandler, "OAUTH_CLIENT_ID=web", "OAUTH_CLIENT_SECRET", "OAUTH_TOKEN_ENDPOINT_URI=https://a.test"},
		{handler + strimziHandler, "KAFKA_SASL_JAAS_CONFIG", "OAUTH_CLIENT_SECRET"},
		{"SASL_OAUTHBEARER_TOKEN_ENDPOINT_URL", "SASL_OAUTHBEARER_CLIENT_ID", "SASL_OAUTHBEARER_CLIENT_SECRET"},
		{"SASL_OAUTHBEARER_TOKEN_ENDPOINT_URL=https://a.test", "SASL_JAAS_CONFIG", "SASL_OAUTHBEARER_EXTENSIONS"},
	} {
		common := []string{"KAFKA_URL=kafka:9093", "KAFKA_SECURITY_PROTOCOL=SASL_SSL", "SASL_MECHANISM=OAUTHBEARER"}
		input := deployment("web", env(append(common, variables...)...))
		result := rewire(t, input, "kafka:9093", loginFlag(t, suggestedLogin(t, input)...)).succeeds()

		shared := result.fields("name", "initContainers", 0, "env")
		for _, variable := range variables {
			if name, _, _ := strings.Cut(variable, "="); !slices.Contains(shared, any(name)) {
				t.Errorf("the sidecar lacks %s: it has %v", name, shared)
			}
		}
	}
}

func TestAzureVariablesNeedNotBeSetOnThisMachine(t *testing.T) {
	login := loginFlag(t, "security.protocol=SASL_SSL", "sasl.mechanism=OAUTHBEARER",
		"sasl.login.callback.handler.class=WorkloadIdentityLoginCallbackHandler")
	rewire(t, deployment("web", env("KAFKA_URL=kafka:9093")), "kafka:9093", login).succeeds()
}

func TestOAuthLoginWhoseValuesAreHiddenIsAccepted(t *testing.T) {
	const endpoint = "sasl.oauthbearer.token.endpoint.url="
	for _, lines := range [][]string{
		{endpoint + "https://${env:HOST}:${env:PORT}/token", "sasl.oauthbearer.client.id=a", "sasl.oauthbearer.client.secret=b"},
		{endpoint + "${env:TOKEN_URL}"},
		{"sasl.login.callback.handler.class=" + strimziHandler},
	} {
		common := []string{
			"security.protocol=SASL_SSL", "sasl.mechanism=OAUTHBEARER", "config.providers=env",
			"config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider",
		}
		input := deployment("web", env("KAFKA_URL=kafka:9093")+", envFrom: [{secretRef: {name: oauth}}]")
		result := rewire(t, input, "kafka:9093", loginFlag(t, append(common, lines...)...)).succeeds()
		if len(result.fields("secretRef", "initContainers", 0, "envFrom")) != 1 {
			t.Errorf("%q: the sidecar lacks the application's envFrom", lines)
		}
	}
}
