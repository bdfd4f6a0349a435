package auth

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
)

const (
	endpointKey      = "sasl.oauthbearer.token.endpoint.url"
	jwtBearerGrant   = "urn:ietf:params:oauth:grant-type:jwt-bearer" // RFC 7523
	jwtAssertionType = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"
)

// oauthMechanism is OAUTHBEARER, including extensions (KIP-342). Confluent Cloud uses those to select the cluster.
type oauthMechanism struct {
	tokens     tokenSource
	extensions map[string]string
}

// loadOAuth sets up OAUTHBEARER as the login callback handler would.
func (c *clientConfig) loadOAuth(creds *credentials, jaas map[string]string) (err error) {
	var m oauthMechanism
	if m.extensions, err = c.extensions(jaas); err != nil {
		return err
	}
	switch c.loginHandler() {
	case strimziHandler:
		m.tokens, err = c.strimziTokens(jaas)
	case azureHandler:
		m.tokens, err = c.azureTokens(jaas)
	default:
		m.tokens, err = c.kafkaTokens(jaas)
	}
	creds.mechanism, creds.user = m, "the OAuth client"
	creds.check = func(ctx context.Context, broker string) (validity, error) {
		_, validity, err := m.tokens.get(ctx, broker, checkWait)
		return validity, err
	}
	creds.rejectionFix = "check that the broker trusts the token's issuer and audience, and check the scope and the " +
		"extensions in the --upstream-config file"
	return err
}

func (oauthMechanism) Name() string { return "OAUTHBEARER" }

func (m oauthMechanism) Authenticate(ctx context.Context, broker string) (sasl.Session, []byte, error) {
	token, _, err := m.tokens.get(ctx, broker, fetchWait)
	if err != nil {
		return nil, nil, err
	}
	_, write, err := oauth.Auth{Token: token, Extensions: m.extensions}.AsMechanism().Authenticate(ctx, broker)
	return oauthSession(token), write, err
}

// oauthSession is a login with a token.
type oauthSession string

// Challenge reports a rejection, which a broker sends as a challenge, not as an error code (RFC 7628, section 3.2.2).
func (s oauthSession) Challenge(challenge []byte) (done bool, write []byte, err error) {
	if len(challenge) > 0 {
		return false, nil, fmt.Errorf("%w The broker rejected the token: %.*s",
			kerr.SaslAuthenticationFailed, maxQuotedBytes, redact(string(challenge), string(s)))
	}
	return true, nil, nil
}

// The extension names and values that Kafka brokers accept (OAuthBearerClientInitialResponse).
var extensionName, extensionValue = regexp.MustCompile(`^[A-Za-z]+$`), regexp.MustCompile(`^[\x21-\x7E \t\r\n]+$`)

// extensions returns the OAUTHBEARER extensions from sasl.jaas.config (extension_NAME="VALUE", or Strimzi's
// oauth.sasl.extension.NAME) and from librdkafka's sasl.oauthbearer.extensions (NAME=VALUE,…).
func (c *clientConfig) extensions(jaas map[string]string) (map[string]string, error) {
	found := map[string]string{}
	for option, value := range jaas {
		if name, ok := strings.CutPrefix(option, "extension_"); ok {
			found[name] = value
		} else if name, ok := strings.CutPrefix(option, "oauth.sasl.extension."); ok {
			found[name], _ = c.strimziOption(jaas, option)
		}
	}
	if list := c.get("sasl.oauthbearer.extensions"); list != "" {
		for pair := range strings.SplitSeq(list, ",") {
			name, value, _ := strings.Cut(pair, "=")
			found[strings.TrimSpace(name)] = value
		}
	}
	for name, value := range found {
		if !extensionName.MatchString(name) || name == "auth" || !extensionValue.MatchString(value) {
			return nil, fmt.Errorf("invalid OAUTHBEARER extension %q: the name must consist of letters and "+
				"must not be auth, and the value must be non-empty printable ASCII", name)
		}
	}
	return found, nil
}

// bareLoopback matches a local URL without a scheme, as in Google's examples. librdkafka would use HTTP for any host,
// and so send the secret over the network unencrypted.
var bareLoopback = regexp.MustCompile(`^(localhost|127\.0\.0\.1|\[::1\])(:\d+)?(/|$)`)

// kafkaTokens follows the sasl.oauthbearer.* properties of the Java client and librdkafka: a token file or client
// credentials (KIP-768), the jwt-bearer grant (KIP-1139), or a client assertion (KIP-1258).
func (c *clientConfig) kafkaTokens(jaas map[string]string) (tokenSource, error) {
	if c.get(endpointKey) == "" {
		return nil, errors.New(endpointKey + " is missing: set it to a token endpoint (https://...) or a token file " +
			"(file:///...); for Amazon MSK, set sasl.mechanism=AWS_MSK_IAM instead")
	}
	if file, err := url.Parse(c.get(endpointKey)); err == nil && file.Scheme == "file" {
		if file.Path == "" { // file:token is an opaque URL, and file://token names a host
			return nil, fmt.Errorf("%s is %q: a token file needs an absolute path, such as file:///run/secrets/token",
				endpointKey, file)
		}
		c.recordPath(file.Path)
		return &tokenFile{path: file.Path}, nil
	}
	address := c.get(endpointKey)
	if bareLoopback.MatchString(address) {
		address = "http://" + address
	}
	e, err := c.newEndpoint(endpointKey, address, jaas)
	if err != nil {
		return nil, err
	}
	e.id = cmp.Or(c.get("sasl.oauthbearer.client.credentials.client.id", "sasl.oauthbearer.client.id"),
		jaas["clientId"])
	e.secret = cmp.Or(c.get("sasl.oauthbearer.client.credentials.client.secret", "sasl.oauthbearer.client.secret"),
		jaas["clientSecret"])
	e.set("scope", cmp.Or(c.get("sasl.oauthbearer.scope"), jaas["scope"]))
	assertion := c.get("sasl.oauthbearer.assertion.file")
	bearer := strings.EqualFold(c.get("sasl.oauthbearer.grant.type"), jwtBearerGrant) ||
		simpleName(c.get("sasl.oauthbearer.jwt.retriever.class")) == "JwtBearerJwtRetriever"
	switch {
	case assertion != "" && bearer:
		e.id, e.secret = "", ""
		e.set("grant_type", jwtBearerGrant)
		e.files["assertion"] = &tokenFile{path: c.resolvePath(assertion)}
	case assertion != "": // as in Kafka, it overrides a secret
		e.secret = ""
		e.set("client_assertion_type", jwtAssertionType)
		e.files["client_assertion"] = &tokenFile{path: c.resolvePath(assertion)}
	case e.id != "" && e.secret != "" && !bearer:
	case bearer || c.get("sasl.oauthbearer.assertion.private.key.file") != "":
		return nil, errors.New("sasl.oauthbearer.assertion.file is missing: " +
			"signing assertions with sasl.oauthbearer.assertion.private.key.file is not supported")
	default:
		return nil, errors.New("sasl.oauthbearer.client.credentials.client.id or .secret is missing: " +
			"set both, or set sasl.oauthbearer.assertion.file")
	}
	return e.newCache(), nil
}

// strimziOption looks up an option in Strimzi's order: the environment variable OAUTH_CLIENT_ID, the environment
// variable oauth.client.id, and then sasl.jaas.config.
func (c *clientConfig) strimziOption(jaas map[string]string, key string) (value string, set bool) {
	for _, name := range strimziVariables(key) {
		if value, set = c.lookupEnv(name); set {
			return value, true
		}
	}
	value, set = jaas[key]
	return value, set
}

// strimziTokens follows the oauth.* options of Strimzi's handler.
func (c *clientConfig) strimziTokens(jaas map[string]string) (tokenSource, error) {
	option := func(name string) string {
		c.noteStrimziOption("oauth." + name)
		value, _ := c.strimziOption(jaas, "oauth."+name)
		return value
	}
	if path := option("access.token.location"); path != "" {
		return &tokenFile{path: c.resolvePath(path)}, nil
	} else if token := option("access.token"); token != "" {
		return fixedToken(token), nil
	} else if option("token.endpoint.uri") == "" {
		return nil, errors.New("sasl.jaas.config needs oauth.access.token.location or oauth.token.endpoint.uri")
	}
	tlsOptions := map[string]string{}
	for _, name := range []string{"ssl.truststore.location", "ssl.truststore.certificates", "ssl.truststore.password"} {
		tlsOptions[name] = option(name)
	}
	if algorithm, set := c.strimziOption(jaas, "oauth.ssl.endpoint.identification.algorithm"); set {
		tlsOptions["ssl.endpoint.identification.algorithm"] = algorithm
	}
	e, err := c.newEndpoint("oauth.token.endpoint.uri", option("token.endpoint.uri"), tlsOptions)
	if err != nil {
		return nil, err
	}
	setToken := func(field, name string) bool {
		if e.set(field, option(name)); option(name+".location") != "" {
			e.files[field] = &tokenFile{path: c.resolvePath(option(name + ".location"))}
		}
		return e.form.Has(field) || e.files[field] != nil
	}
	e.id, e.secret = option("client.id"), option("client.secret")
	e.set("scope", option("scope"))
	e.set("audience", option("audience"))
	e.set("grant_type", option("client.credentials.grant.type"))
	switch {
	case e.id == "":
		return nil, errors.New("sasl.jaas.config: oauth.client.id is missing")
	case setToken("refresh_token", "refresh.token"):
		e.set("grant_type", "refresh_token")
	case option("password.grant.username") != "":
		e.set("grant_type", "password")
		e.set("username", option("password.grant.username"))
		e.set("password", option("password.grant.password"))
	case e.secret != "":
	case setToken("client_assertion", "client.assertion"):
		e.set("client_assertion_type", cmp.Or(option("client.assertion.type"), jwtAssertionType))
	default:
		return nil, errors.New("sasl.jaas.config needs oauth.client.secret, oauth.client.assertion.location " +
			"or oauth.refresh.token")
	}
	return e.newCache(), nil
}

// azureTokens exchanges the pod's service account token at Microsoft Entra ID. Its settings are the environment
// variables that the workload identity webhook adds.
func (c *clientConfig) azureTokens(jaas map[string]string) (tokenSource, error) {
	for _, name := range []string{"AZURE_FEDERATED_TOKEN_FILE", "AZURE_CLIENT_ID", "AZURE_TENANT_ID"} {
		if os.Getenv(name) == "" {
			return nil, fmt.Errorf("%s needs the environment variable %s: label the pod "+
				"azure.workload.identity/use=true, and annotate its service account with the client id",
				azureHandler, name)
		}
	}
	authority := strings.TrimSuffix(cmp.Or(os.Getenv("AZURE_AUTHORITY_HOST"), "https://login.microsoftonline.com"), "/")
	address := authority + "/" + os.Getenv("AZURE_TENANT_ID") + "/oauth2/v2.0/token"
	e, err := c.newEndpoint("AZURE_AUTHORITY_HOST", address, jaas)
	if err != nil {
		return nil, err
	}
	e.id = os.Getenv("AZURE_CLIENT_ID")
	e.set("scope", cmp.Or(c.get("sasl.oauthbearer.scope"), jaas["scope"], os.Getenv("AZURE_TOKEN_REQUEST_SCOPE"),
		e.id+"/.default"))
	e.set("client_assertion_type", jwtAssertionType)
	e.files["client_assertion"] = &tokenFile{path: os.Getenv("AZURE_FEDERATED_TOKEN_FILE")}
	return e.newCache(), nil
}

// newEndpoint returns the token endpoint that the setting key names, set up for the client credentials grant. The
// endpoint is not a broker, so its TLS settings come from the ssl options inside sasl.jaas.config, or from librdkafka's
// https.ca settings.
func (c *clientConfig) newEndpoint(key, address string, options map[string]string) (*tokenEndpoint, error) {
	endpoint, err := url.Parse(address)
	isHTTP := err == nil && (endpoint.Scheme == "https" || endpoint.Scheme == "http")
	isUnknown := c.isOutline && strings.Contains(address, Unknown)
	if (!isHTTP || endpoint.Host == "") && !isUnknown {
		return nil, fmt.Errorf("%s is not a valid URL: it must start with https:// or http://", key)
	}

	e := &tokenEndpoint{
		url:   endpoint,
		form:  url.Values{"grant_type": {"client_credentials"}},
		files: map[string]*tokenFile{},
	}
	if c.isOutline {
		// With an unknown part, such as its port, the address may not parse.
		e.url = cmp.Or(endpoint, &url.URL{})
		return e, nil
	}

	sub := *c
	sub.values = map[string]string{"ssl.ca.location": c.get("https.ca.location"), "ssl.ca.pem": c.get("https.ca.pem")}
	maps.Copy(sub.values, options)
	config, err := sub.tlsConfig()
	c.paths = sub.paths
	if err != nil {
		return nil, fmt.Errorf("TLS settings of the token endpoint: %w", err)
	}
	if sub.verifyMode() == verifyChain {
		config.InsecureSkipVerify = true // VerifyConnection does the verification
		config.VerifyConnection = func(state tls.ConnectionState) error {
			return verifyChain.verify(state.PeerCertificates, config.RootCAs, "")
		}
	}

	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.TLSClientConfig = config
	configureTransport(transport)
	e.client = &http.Client{Transport: transport}
	return e, nil
}
