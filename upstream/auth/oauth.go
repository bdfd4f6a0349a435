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
	one := make(chan struct{}, 1) // a lock that waiters can abandon when their context is done
	return oauth.Oauth(func(ctx context.Context) (oauth.Auth, error) {
		select {
		case one <- struct{}{}:
			defer func() { <-one }()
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
		if name, is := strings.CutPrefix(option, "extension_"); is {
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
			return nil, fmt.Errorf("the OAUTHBEARER extension %q cannot be sent: its name must be letters, but not auth, its value ASCII", name)
		}
	}
	return found, nil
}

// tokenSource returns a function that supplies OAUTHBEARER tokens (KIP-768). A file: URL is read on every call, because
// another process renews the file. An HTTP endpoint is called with OAuth 2.0 client credentials, and its token is
// cached until it expires.
func (c *clientConfig) tokenSource(jaas map[string]string) (func() (string, error), error) {
	const where = "sasl.oauthbearer.token.endpoint.url"
	from, err := url.Parse(c.get(where))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", where, err)
	}
	switch from.Scheme {
	case "file":
		c.recordPath(from.Path)
		return func() (string, error) {
			token, err := os.ReadFile(from.Path)
			return strings.TrimSpace(string(token)), err
		}, nil
	case "https", "http":
	default:
		return nil, fmt.Errorf("%s is %q: it is https://… of a token endpoint, or file:///… of a token", where, from)
	}
	config := clientcredentials.Config{
		ClientID:     cmp.Or(c.get("sasl.oauthbearer.client.credentials.client.id", "sasl.oauthbearer.client.id"), jaas["clientId"]),
		ClientSecret: cmp.Or(c.get("sasl.oauthbearer.client.credentials.client.secret", "sasl.oauthbearer.client.secret"), jaas["clientSecret"]),
		TokenURL:     from.String(),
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
	of := *c
	of.values = maps.Clone(jaas)
	of.values["ssl.ca.location"], of.values["ssl.ca.pem"] = c.get("https.ca.location"), c.get("https.ca.pem")
	config, err := of.tlsConfig()
	c.paths = of.paths
	if err != nil {
		return nil, fmt.Errorf("the token endpoint's TLS: %w", err)
	}
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.TLSClientConfig = config
	return &http.Client{Timeout: tokenTimeout, Transport: transport}, nil
}
