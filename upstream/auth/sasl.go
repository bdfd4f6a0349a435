package auth

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// Login callback handlers of other projects, whose behaviour is built in.
const (
	awsHandler     = "IAMOAuthBearerLoginCallbackHandler"   // aws-msk-iam-auth
	azureHandler   = "WorkloadIdentityLoginCallbackHandler" // kafka-sasl-oauthbearer-workload-identity
	strimziHandler = "JaasClientOauthLoginCallbackHandler"  // strimzi-kafka-oauth
)

var (
	mechanisms   = []string{"PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER", "GSSAPI", "AWS_MSK_IAM"}
	kafkaModules = []string{"PlainLoginModule", "ScramLoginModule", "OAuthBearerLoginModule"}
)

func (c *clientConfig) loginHandler() string {
	return simpleName(c.get("sasl.login.callback.handler.class"))
}

// mechanismName returns the SASL mechanism to log in with.
func (c *clientConfig) mechanismName(jaas map[string]string) (string, error) {
	mechanism := strings.ToUpper(c.get("sasl.mechanism", "sasl.mechanisms"))
	// MSK offers both OAUTHBEARER and AWS_MSK_IAM on its IAM port.
	iam := c.usesIAM()
	switch {
	case mechanism == "OAUTHBEARER" && iam:
		return "AWS_MSK_IAM", nil
	case slices.Contains(mechanisms, mechanism):
		return mechanism, nil
	case mechanism != "":
		return "", fmt.Errorf("sasl.mechanism %q is not supported: use one of %s",
			mechanism, strings.Join(mechanisms, ", "))
	case jaas["keyTab"] != "" || c.get("sasl.kerberos.service.name", "sasl.kerberos.keytab") != "":
		return "GSSAPI", nil // the default of both clients
	}
	return "", errors.New("sasl.mechanism is missing")
}

// usesIAM reports whether the client's tokens, if it uses any, come from AWS IAM.
func (c *clientConfig) usesIAM() bool {
	if c.loginHandler() == awsHandler || simpleName(c.get("sasl.client.callback.handler.class")) == awsHandler {
		return true
	}

	// A librdkafka application signs its tokens in code, so only the brokers' names show that it uses IAM.
	hasOtherTokenSource := c.loginHandler() != "" || c.get(endpointKey) != ""
	brokers := c.values["bootstrap.servers"] + c.values["metadata.broker.list"]
	return !hasOtherTokenSource && mskRegion(brokers) != ""
}

// loadSASL sets the SASL mechanism and user.
func (c *clientConfig) loadSASL(creds *credentials) error {
	module, jaas, err := parseJAAS(c.getUntrimmed("sasl.jaas.config"))
	if err != nil {
		return fmt.Errorf("sasl.jaas.config: %w", err)
	}
	mechanism, err := c.mechanismName(jaas)
	if err != nil {
		return err
	}
	if err := c.rejectCustomLogin(mechanism); err != nil {
		return err
	}
	switch mechanism {
	case "AWS_MSK_IAM":
		return loadMSK(creds, jaas)
	case "GSSAPI":
		return c.loadKerberos(creds, jaas)
	case "OAUTHBEARER":
		err = c.loadOAuth(creds, jaas)
	default:
		err = c.loadPassword(creds, mechanism, jaas)
	}
	moduleNote := "" // a custom module may behave like Kafka's, so try it and mention it only in errors
	if module != "" && !slices.Contains(kafkaModules, simpleName(module)) {
		moduleNote = fmt.Sprintf(" (sasl.jaas.config uses the login module %s; only Kafka's own are supported)", module)
	}
	if err != nil {
		return fmt.Errorf("%w%s", err, moduleNote)
	}
	creds.user += moduleNote
	return nil
}

// loadPassword sets up PLAIN or SCRAM. The user name and password come from sasl.jaas.config, or from librdkafka's
// sasl.username and sasl.password.
func (c *clientConfig) loadPassword(creds *credentials, mechanism string, jaas map[string]string) error {
	user := cmp.Or(jaas["username"], c.get("sasl.username"))
	password := cmp.Or(jaas["password"], c.getUntrimmed("sasl.password"))
	if user == "" || password == "" {
		return errors.New("the user name or password is missing: " +
			`set username="..." password="..." in sasl.jaas.config, ` +
			"or set sasl.username and sasl.password")
	}
	creds.user = user
	scramAuth := scram.Auth{User: user, Pass: password, IsToken: strings.EqualFold(jaas["tokenauth"], "true")} // KIP-48
	switch mechanism {
	case "PLAIN":
		creds.mechanism = plain.Auth{User: user, Pass: password}.AsMechanism()
	case "SCRAM-SHA-256":
		creds.mechanism = scramAuth.AsSha256Mechanism()
	case "SCRAM-SHA-512":
		creds.mechanism = scramAuth.AsSha512Mechanism()
	}
	return nil
}

// simpleName returns a Java class name without its package, which differs in shaded builds of the Kafka client.
func simpleName(class string) string { return class[strings.LastIndexAny(class, ".$")+1:] }

// rejectCustomLogin returns an error if the properties select a custom Java login class, or a librdkafka login method
// that is not supported.
func (c *clientConfig) rejectCustomLogin(mechanism string) error {
	vendors := map[string][]string{
		"OAUTHBEARER": {strimziHandler, azureHandler},
		"AWS_MSK_IAM": {awsHandler, "IAMClientCallbackHandler"},
	}[mechanism]
	for _, setting := range []struct {
		key   string
		known []string
	}{
		{"sasl.login.class", []string{"DefaultLogin", "KerberosLogin"}},
		{"sasl.login.callback.handler.class",
			append([]string{"OAuthBearerLoginCallbackHandler", "DefaultLoginCallbackHandler"}, vendors...)},
		{"sasl.client.callback.handler.class",
			append([]string{"SaslClientCallbackHandler", "OAuthBearerSaslClientCallbackHandler"}, vendors...)},
		{"sasl.oauthbearer.jwt.retriever.class",
			[]string{"DefaultJwtRetriever", "ClientCredentialsJwtRetriever", "FileJwtRetriever",
				"JwtBearerJwtRetriever"}},
		{"sasl.oauthbearer.method", []string{"oidc", "default"}},
		{"sasl.oauthbearer.grant.type", []string{"client_credentials", jwtBearerGrant}},
		{"sasl.oauthbearer.metadata.authentication.type", []string{"none"}},
	} {
		if strings.HasPrefix(setting.key, "sasl.oauthbearer.") && mechanism != "OAUTHBEARER" {
			continue
		}
		value := c.get(setting.key)
		matches := func(known string) bool { return strings.EqualFold(known, simpleName(value)) } // as in librdkafka
		if value != "" && !slices.ContainsFunc(setting.known, matches) {
			return fmt.Errorf("%s is %s, which is not supported: use %s",
				setting.key, value, strings.Join(setting.known, " or "))
		}
	}
	return nil
}
