package auth

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"
)

const tokenTimeout = 3 * time.Second

// oauthMechanism returns the SASL/OAUTHBEARER mechanism, including extensions (KIP-342). Confluent Cloud uses those to
// select the cluster.
func (c *clientConfig) oauthMechanism(jaas map[string]string) (sasl.Mechanism, error) {
	extensions, err := c.extensions(jaas)
	if err != nil {
		return nil, err
	}
	tokens, err := c.tokenSource(jaas)
	if err != nil {
		return nil, err
	}
	lock := make(chan struct{}, 1) // unlike a mutex, lets waiters give up when their context is done
	return oauth.Oauth(func(ctx context.Context) (oauth.Auth, error) {
		select {
		case lock <- struct{}{}:
			defer func() { <-lock }()
		case <-ctx.Done():
			return oauth.Auth{}, ctx.Err()
		}
		token, err := tokens()
		return oauth.Auth{Token: token, Extensions: extensions}, err
	}), nil
}

// The extension names and values that Kafka brokers accept (OAuthBearerClientInitialResponse).
var extensionName, extensionValue = regexp.MustCompile(`^[A-Za-z]+$`), regexp.MustCompile(`^[\x21-\x7E \t\r\n]+$`)

// extensions returns the OAUTHBEARER extensions from sasl.jaas.config (extension_NAME="VALUE") and from librdkafka's
// sasl.oauthbearer.extensions (NAME=VALUE,…).
func (c *clientConfig) extensions(jaas map[string]string) (map[string]string, error) {
	found := map[string]string{}
	for option, value := range jaas {
		if name, ok := strings.CutPrefix(option, "extension_"); ok {
			found[name] = value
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

// tokenSource returns a function that supplies OAUTHBEARER tokens (KIP-768). A file: URL is read on every call, because
// another process renews the file. An HTTP endpoint is called with OAuth 2.0 client credentials, and its token is
// cached until it expires.
func (c *clientConfig) tokenSource(jaas map[string]string) (func() (string, error), error) {
	const key = "sasl.oauthbearer.token.endpoint.url"
	endpoint, err := url.Parse(c.get(key))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", key, err)
	}
	switch endpoint.Scheme {
	case "file":
		if endpoint.Path == "" { // file:token is an opaque URL, and file://token names a host
			return nil, fmt.Errorf("%s is %q: a token file needs an absolute path, such as file:///run/secrets/token",
				key, endpoint)
		}
		c.recordPath(endpoint.Path)
		return func() (string, error) {
			token, err := os.ReadFile(endpoint.Path)
			return strings.TrimSpace(string(token)), err
		}, nil
	case "https", "http":
	default:
		return nil, fmt.Errorf("%s is %q: must be a token endpoint (https://...) or a token file (file:///...)",
			key, endpoint)
	}
	id := c.get("sasl.oauthbearer.client.credentials.client.id", "sasl.oauthbearer.client.id")
	secret := c.get("sasl.oauthbearer.client.credentials.client.secret", "sasl.oauthbearer.client.secret")
	config := clientcredentials.Config{
		ClientID:     cmp.Or(id, jaas["clientId"]),
		ClientSecret: cmp.Or(secret, jaas["clientSecret"]),
		TokenURL:     endpoint.String(),
	}
	if scope := cmp.Or(c.get("sasl.oauthbearer.scope"), jaas["scope"]); scope != "" {
		config.Scopes = []string{scope}
	}
	if config.ClientID == "" || config.ClientSecret == "" {
		return nil, errors.New("sasl.oauthbearer.client.credentials.client.id or .secret is missing")
	}
	client, err := c.endpointClient(jaas)
	if err != nil {
		return nil, err
	}
	source := config.TokenSource(context.WithValue(context.Background(), oauth2.HTTPClient, client))
	return func() (string, error) {
		token, err := source.Token()
		if err != nil {
			return "", err
		}
		return token.AccessToken, nil
	}, nil
}

// endpointClient returns the HTTP client for the token endpoint. The endpoint is not a broker, so its TLS settings come
// from the ssl options inside sasl.jaas.config, or from librdkafka's https.ca settings.
func (c *clientConfig) endpointClient(jaas map[string]string) (*http.Client, error) {
	sub := *c
	sub.values = maps.Clone(jaas)
	sub.values["ssl.ca.location"], sub.values["ssl.ca.pem"] = c.get("https.ca.location"), c.get("https.ca.pem")
	config, err := sub.tlsConfig()
	c.paths = sub.paths
	if err != nil {
		return nil, fmt.Errorf("TLS settings of the token endpoint: %w", err)
	}
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.TLSClientConfig = config
	return &http.Client{Timeout: tokenTimeout, Transport: transport}, nil
}
