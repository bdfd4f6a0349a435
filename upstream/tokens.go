package upstream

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

// oauthMechanism returns SASL/OAUTHBEARER with its extensions, which tell Confluent Cloud the intended cluster (KIP-342).
func (c *clientConfig) oauthMechanism(jaas map[string]string) (sasl.Mechanism, error) {
	extensions, err := c.extensions(jaas)
	if err != nil {
		return nil, err
	}
	tokens, err := c.tokenSource(jaas)
	if err != nil {
		return nil, err
	}
	one := make(chan struct{}, 1) // one request at a time; others have their own time-outs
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

// Kafka's broker takes no others (OAuthBearerClientInitialResponse).
var extensionName, extensionValue = regexp.MustCompile(`^[A-Za-z]+$`), regexp.MustCompile(`^[\x21-\x7E \t\r\n]+$`)

// extensions are in sasl.jaas.config, as extension_NAME="VALUE", or in librdkafka's sasl.oauthbearer.extensions, as NAME=VALUE,….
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

// tokenSource returns the source of SASL/OAUTHBEARER tokens: from the file of a file: URL each time, as its owner renews it, or by
// OAuth 2.0 client credentials, kept until it expires (KIP-768).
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

// endpointClient trusts whom the ssl options in sasl.jaas.config name, or librdkafka's https.ca: the endpoint is not a broker.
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
