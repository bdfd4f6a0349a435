package admin

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/hostnet"
	"github.com/offset-sidecar/offset-sidecar/internal/input"
)

// fetchTimeout limits a read-only request to a running sidecar.
const fetchTimeout = 10 * time.Second

// Fetch sends a GET request to a running sidecar and returns the response body.
func Fetch(host hostnet.Host, url string) ([]byte, error) {
	client := http.Client{Timeout: fetchTimeout, Transport: DirectTransport(host)}
	resp, err := client.Get(url)
	if err != nil {
		return nil, err
	}
	return ReadResponse(resp)
}

// FetchJSON fetches a path from the sidecar at addr and decodes the JSON response.
func FetchJSON(host hostnet.Host, addr, path string, into any) error {
	body, err := Fetch(host, "http://"+addr+path)
	if err != nil {
		return err
	}
	return json.Unmarshal(body, into)
}

// DirectTransport returns the transport for requests to a sidecar. It ignores the proxy environment variables.
func DirectTransport(host hostnet.Host) *http.Transport {
	return &http.Transport{DialContext: host.Connect, DisableKeepAlives: true}
}

// StatusError is an HTTP response other than 200.
type StatusError struct {
	Code int
	Text string // the first line of the body
}

func (e *StatusError) Error() string {
	status := fmt.Sprintf("%d %s", e.Code, http.StatusText(e.Code))
	if e.Text == "" {
		return status
	}
	return fmt.Sprintf("%s: %.1000s", status, e.Text)
}

// NoSuchRoute reports whether the server lacks the path, as opposed to the group that the request names.
func (e *StatusError) NoSuchRoute() bool {
	const defaultBody = "404 page not found" // written by http.NotFound
	return e.Code == http.StatusNotFound && e.Text == defaultBody
}

// ReadResponse reads and closes a response body. A status other than 200 is a *StatusError.
func ReadResponse(resp *http.Response) ([]byte, error) {
	defer func() { _ = resp.Body.Close() }()
	body, err := input.AdminResponse.Read(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		text, _, _ := strings.Cut(string(body), "\n")
		err = &StatusError{Code: resp.StatusCode, Text: text}
	}
	return body, err
}
