package auth

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/dns"
	"github.com/offset-sidecar/offset-sidecar/internal/input"
)

const maxQuotedBytes = 300 // of a server's explanation in an error

// A tokenSource supplies OAUTHBEARER tokens. See [credentialCache.get] for maxWait.
type tokenSource interface {
	get(ctx context.Context, broker string, maxWait time.Duration) (string, validity, error)
}

// fixedToken is a token in the properties file.
type fixedToken string

func (t fixedToken) get(context.Context, string, time.Duration) (string, validity, error) {
	return checkToken(string(t), "the option oauth.access.token")
}

// tokenFile is a file with a token that another process renews. It is read for every use.
type tokenFile struct {
	path string
	last atomic.Pointer[string] // used until it expires, while the file is missing or half written
}

func (f *tokenFile) get(context.Context, string, time.Duration) (string, validity, error) {
	source := "the token file " + f.path
	text, err := input.Settings.ReadFile(f.path)
	token := strings.TrimSpace(input.Decode(text))
	if last := f.last.Load(); last != nil && token == "" && time.Now().Before(jwtExpiry(*last)) {
		return checkToken(*last, source)
	}
	if token == "" {
		return "", validity{}, &CredentialsError{source, cmp.Or(errors.Unwrap(err), errors.New("it is empty")).Error(),
			"check that the file is mounted into the sidecar's container, and that its user may read it"}
	}
	f.last.Store(&token)
	return checkToken(token, source)
}

// checkToken returns a token with its validity, unless it is a JWT that has expired.
func checkToken(token, source string) (string, validity, error) {
	l := validity{"a token", source, jwtExpiry(token)}
	if l.expired() {
		return "", l, &CredentialsError{source, "the token expired at " + formatTime(l.expiry),
			"check the process that renews it, and the local clock; Kubernetes does not update subPath mounts"}
	}
	return token, l, nil
}

// jwtExpiry returns the exp claim of a token, or the zero time if it is not a JWT with one.
func jwtExpiry(token string) time.Time {
	_, rest, _ := strings.Cut(token, ".")
	payload, _, _ := strings.Cut(rest, ".")
	text, _ := base64.RawURLEncoding.DecodeString(strings.TrimRight(payload, "="))
	var claims struct{ Exp float64 }
	if json.Unmarshal(text, &claims) != nil || claims.Exp <= 0 {
		return time.Time{}
	}
	return time.UnixMilli(int64(min(claims.Exp, 1e11) * 1000))
}

// tokenEndpoint requests access tokens from an OAuth 2.0 server (RFC 6749).
type tokenEndpoint struct {
	url        *url.URL
	client     *http.Client
	id, secret string
	form       url.Values
	files      map[string]*tokenFile // form fields that are read from files, such as client_assertion

	secretInForm bool // the server accepted the secret only in the form, not in the Authorization header
}

// set adds a field to the form, unless its value is empty.
func (e *tokenEndpoint) set(field, value string) {
	if value != "" {
		e.form.Set(field, value)
	}
}

func (e *tokenEndpoint) newCache() *credentialCache[string] {
	return &credentialCache[string]{
		what:   "a token",
		source: "the token endpoint " + displayURL(e.url),
		fix:    "check the endpoint's URL, the client id, its secret or federated credential, and the scope",
		fetch:  e.fetch,
	}
}

// displayURL returns a URL without the parts that may hold a secret.
func displayURL(u *url.URL) string {
	return (&url.URL{Scheme: u.Scheme, Host: u.Host, Path: u.Path}).String()
}

func (e *tokenEndpoint) fetch(ctx context.Context, _ string) (token string, expiry time.Time, err error) {
	form := maps.Clone(e.form)
	for field, file := range e.files {
		value, _, err := file.get(ctx, "", 0)
		if err != nil {
			return "", expiry, err
		}
		form.Set(field, value)
	}

	requested := time.Now()
	status, body, err := e.postEitherWay(ctx, form)
	if request, ok := errors.AsType[*url.Error](err); ok {
		err = request.Err // without the URL
	}
	if err != nil {
		return "", expiry, err
	}

	// Like Kafka's clients, ignore the content type and allow a fractional lifetime.
	var response struct {
		AccessToken string      `json:"access_token"`
		IDToken     string      `json:"id_token"`
		ExpiresIn   json.Number `json:"expires_in"`
		Error       string      `json:"error"`
		Description string      `json:"error_description"`
	}
	jsonErr := json.Unmarshal(body, &response)
	if fields, _ := url.ParseQuery(string(body)); jsonErr != nil && fields.Has("access_token") {
		response.AccessToken = fields.Get("access_token")
		response.ExpiresIn = json.Number(fields.Get("expires_in"))
	}
	response.AccessToken = cmp.Or(response.AccessToken, response.IDToken) // as in Kafka
	if status/100 != 2 || response.AccessToken == "" {
		why := redact(cmp.Or(strings.TrimSpace(response.Error+" "+response.Description), "no access_token"),
			e.secret, e.basicCredentials(), form.Get("client_assertion"), form.Get("assertion"),
			form.Get("refresh_token"), form.Get("password"))
		return "", expiry, fmt.Errorf("HTTP status %d: %.*q", status, maxQuotedBytes, why)
	}

	expiry = jwtExpiry(response.AccessToken)
	if seconds, _ := response.ExpiresIn.Float64(); seconds > 0 { // unlike exp, it does not depend on the clocks
		expiry = requested.Add(time.Duration(min(seconds, maxSessionLifetime.Seconds()) * float64(time.Second)))
	}
	return response.AccessToken, expiry, nil
}

// postEitherWay posts form with the client secret where the server last accepted it: in the Authorization header or in
// the form. If the server refuses that, it tries the other place. If both fail, it returns the first response.
func (e *tokenEndpoint) postEitherWay(ctx context.Context, form url.Values) (status int, body []byte, err error) {
	status, body, err = e.post(ctx, form, e.secretInForm)
	refused := err == nil && status/100 != 2
	if !refused || e.secret == "" {
		return status, body, err
	}

	retryStatus, retryBody, retryErr := e.post(ctx, form, !e.secretInForm)
	if retryErr != nil || retryStatus/100 != 2 {
		return status, body, nil
	}
	e.secretInForm = !e.secretInForm
	return retryStatus, retryBody, nil
}

func (e *tokenEndpoint) basicCredentials() string {
	return base64.StdEncoding.EncodeToString([]byte(url.QueryEscape(e.id) + ":" + url.QueryEscape(e.secret)))
}

func (e *tokenEndpoint) post(
	ctx context.Context, form url.Values, secretInForm bool,
) (status int, body []byte, err error) {
	ctx, cancel := dns.WithTimeout(ctx, fetchTimeout)
	defer cancel()

	form = maps.Clone(form)
	header := http.Header{"Content-Type": {"application/x-www-form-urlencoded"}, "Accept": {"application/json"}}
	switch {
	case e.secret != "" && !secretInForm:
		header.Set("Authorization", "Basic "+e.basicCredentials())
	case e.secret != "":
		form.Set("client_secret", e.secret)
		fallthrough
	case e.id != "":
		form.Set("client_id", e.id)
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, e.url.String(), strings.NewReader(form.Encode()))
	if err != nil {
		return 0, nil, err
	}
	request.Header = header
	response, err := e.client.Do(request)
	if err != nil {
		return 0, nil, err
	}
	defer func() { _ = response.Body.Close() }()
	body, err = input.TokenResponse.Read(response.Body)
	return response.StatusCode, body, err
}

// redact removes secrets from a server's explanation, also where it quotes them URL-encoded.
func redact(text string, secrets ...string) string {
	for _, secret := range secrets {
		if secret != "" {
			text = strings.NewReplacer(secret, redacted, url.QueryEscape(secret), redacted).Replace(text)
		}
	}
	return text
}

// configureTransport sets up a transport that is used only once per token, and so keeps no connections.
func configureTransport(t *http.Transport) {
	t.DisableKeepAlives = true
	t.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		// A transport lets a dial outlive its request.
		ctx, cancel := dns.WithTimeout(ctx, fetchTimeout)
		defer cancel()
		return dns.System.Dial(ctx, network, addr)
	}
}
