package admin

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"
)

// fetchTimeout is how long a running sidecar may take to answer a verb that looks at it.
const fetchTimeout = 10 * time.Second

// maxResponseBytes of an answer; one sidecar of a cluster takes some 400.
const maxResponseBytes = 64 << 20

// Fetch gives a page of a running sidecar.
func Fetch(url string) ([]byte, error) {
	client := http.Client{Timeout: fetchTimeout, Transport: Direct}
	resp, err := client.Get(url)
	if err != nil {
		return nil, err
	}
	return ReadAnswer(resp)
}

// FetchJSON reads a page of a running sidecar.
func FetchJSON(addr, page string, into any) error {
	body, err := Fetch("http://" + addr + page)
	if err != nil {
		return err
	}
	return json.Unmarshal(body, into)
}

// Direct is the way to a sidecar, without the proxy that the environment may name.
var Direct = &http.Transport{Proxy: nil, DisableKeepAlives: true}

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

// ReadAnswer reads and closes a response body. A status other than 200 is a *StatusError.
func ReadAnswer(resp *http.Response) ([]byte, error) {
	defer func() { _ = resp.Body.Close() }()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
	if err == nil && resp.StatusCode != http.StatusOK {
		text, _, _ := strings.Cut(string(body), "\n")
		err = &StatusError{Code: resp.StatusCode, Text: text}
	}
	return body, err
}
