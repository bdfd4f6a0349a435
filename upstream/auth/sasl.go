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

// loadSASL sets the SASL mechanism and user. The user name and password come from sasl.jaas.config, or from
// librdkafka's sasl.username and sasl.password.
func (c *clientConfig) loadSASL(creds *credentials) error {
	mechanism := strings.ToUpper(c.get("sasl.mechanism", "sasl.mechanisms"))
	switch mechanism {
	case "PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER":
	case "":
		return errors.New("sasl.mechanism is missing")
	default:
		return fmt.Errorf("sasl.mechanism %q is not supported: use PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER",
			mechanism)
	}
	if err := c.rejectCustomLogin(mechanism); err != nil {
		return err
	}
	module, jaas, err := parseJAAS(c.getUntrimmed("sasl.jaas.config"))
	if err != nil {
		return fmt.Errorf("sasl.jaas.config: %w", err)
	}
	moduleNote := "" // a custom module may behave like Kafka's, so try it and mention it only in errors
	kafkaModules := []string{"PlainLoginModule", "ScramLoginModule", "OAuthBearerLoginModule"}
	if module != "" && !slices.Contains(kafkaModules, simpleName(module)) {
		moduleNote = fmt.Sprintf(" (sasl.jaas.config uses the login module %s; only Kafka's own are supported)", module)
	}
	if mechanism == "OAUTHBEARER" {
		if creds.mechanism, err = c.oauthMechanism(jaas); err != nil {
			return fmt.Errorf("%w%s", err, moduleNote)
		}
		creds.user = "the OAuth client" + moduleNote
		return nil
	}
	user := cmp.Or(jaas["username"], c.get("sasl.username"))
	password := cmp.Or(jaas["password"], c.getUntrimmed("sasl.password"))
	if user == "" || password == "" {
		return errors.New("the user name or password is missing: " +
			`set username="..." password="..." in sasl.jaas.config, ` +
			"or set sasl.username and sasl.password" + moduleNote)
	}
	creds.user = user + moduleNote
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
	for _, setting := range []struct {
		key   string
		known []string
	}{
		{"sasl.login.class", []string{"DefaultLogin"}},
		{"sasl.login.callback.handler.class",
			[]string{"OAuthBearerLoginCallbackHandler", "DefaultLoginCallbackHandler"}},
		{"sasl.client.callback.handler.class",
			[]string{"SaslClientCallbackHandler", "OAuthBearerSaslClientCallbackHandler"}},
		{"sasl.oauthbearer.jwt.retriever.class",
			[]string{"DefaultJwtRetriever", "ClientCredentialsJwtRetriever", "FileJwtRetriever"}},
		{"sasl.oauthbearer.method", []string{"oidc", "default"}},
		{"sasl.oauthbearer.grant.type", []string{"client_credentials"}},
		{"sasl.oauthbearer.metadata.authentication.type", []string{"none"}},
	} {
		if strings.HasPrefix(setting.key, "sasl.oauthbearer.") && mechanism != "OAUTHBEARER" {
			continue
		}
		if value := c.get(setting.key); value != "" && !slices.Contains(setting.known, simpleName(value)) {
			return fmt.Errorf("%s is %s, which is not supported: use %s",
				setting.key, value, strings.Join(setting.known, " or "))
		}
	}
	return nil
}
