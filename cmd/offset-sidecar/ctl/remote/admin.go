package remote

import (
	"context"
	"encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"syscall"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/hostnet"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/identify"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"go.yaml.in/yaml/v3"
)

// Show prints the result of fetch in the --output format. For a table or CSV, it decodes the response into into
// and calls table or rows. A nil rows means that CSV is not supported.
func Show(
	c *subcommand.Invocation, fetch func() (Response, error),
	into any, table func(io.Writer) error, rows func(*csv.Writer),
) error {
	formats := []string{"table", "json", "yaml"}
	if rows != nil {
		formats = append(formats, "csv")
	}
	output, err := subcommand.OutputFormat(c, formats...)
	if err != nil {
		return err
	}
	resp, err := fetch()
	if err != nil {
		return err
	}
	body := resp.body
	switch output {
	case "yaml":
		if body, err = asYAML(body); err != nil {
			return err
		}
		fallthrough
	case "json":
		_, err := c.Stdout.Write(body)
		return err
	}
	if err := resp.Decode(into); err != nil {
		return err
	}
	if output == "csv" {
		w := csv.NewWriter(c.DataOutput())
		rows(w)
		w.Flush()
		return w.Error()
	}
	return table(c.Stdout)
}

// Response is a JSON response of the admin API, or its equivalent from --bootstrap.
type Response struct {
	label string // the flag and address that it came from
	body  []byte
}

// Get fetches route from the sidecar at --admin.
func Get(c *subcommand.Invocation, route string) (Response, error) {
	addr, err := AdminAddr(c)
	if err != nil {
		return Response{}, err
	}
	return GetAt(c.Net, addr, route)
}

// GetAt is Get with the value of --admin.
func GetAt(from hostnet.Host, addr, route string) (Response, error) {
	body, err := admin.Fetch(from, "http://"+addr+route)
	if err != nil {
		return Response{}, adminError(from, addr, err)
	}
	return Response{"--admin " + addr, body}, nil
}

// Decode unmarshals the response.
func (a Response) Decode(into any) error {
	if err := json.Unmarshal(a.body, into); err != nil {
		return fmt.Errorf("invalid response from %s; is it a sidecar of this version? (%w)", a.label, err)
	}
	return nil
}

// asYAML converts JSON to block-style YAML.
func asYAML(body []byte) ([]byte, error) {
	var document yaml.Node
	if err := yaml.Unmarshal(body, &document); err != nil {
		return nil, err
	}
	settings.UseBlockStyle(&document)
	return yaml.Marshal(&document)
}

// AdminAddr returns the address of the running sidecar's admin API.
func AdminAddr(c *subcommand.Invocation) (string, error) {
	config, err := c.LoadSettings("run")
	if err != nil {
		return "", err
	}
	addr := config.Admin.Admin
	if _, port, _ := net.SplitHostPort(addr); addr == "" || port == "0" {
		return "", exit.UsageError(errors.New(
			`--admin must be the sidecar's admin address, which is in its "ready" log line`))
	}
	return addr, nil
}

// adminError explains a failed request to the admin API.
func adminError(from hostnet.Host, addr string, err error) error {
	if errors.Is(err, syscall.ECONNREFUSED) {
		return fmt.Errorf("cannot reach a sidecar at --admin %s; check that it is running and uses this address (%w)%s",
			addr, err, ForwardHint("its admin port", settings.PortOf(addr)))
	}
	if wrongPort := WrongPortError(from, "--admin", addr, err); wrongPort != nil {
		return wrongPort
	}
	if status := notFound(err); status != nil && !status.NoSuchRoute() {
		return NoGroupError(fmt.Sprintf("--admin %s: %s", addr, status.Text))
	}
	// A conflict is the sidecar's own refusal, which names its cause.
	if status, ok := errors.AsType[*admin.StatusError](err); ok && status.Code == http.StatusConflict {
		return errors.New(status.Text)
	}
	return fmt.Errorf("request to --admin %s failed: %w", addr, err)
}

// NoGroupError means that the sidecars or the brokers have nothing on the requested group.
type NoGroupError string

func (e NoGroupError) Error() string { return string(e) }

// notFound returns the HTTP 404 in err, or nil.
func notFound(err error) *admin.StatusError {
	if status, ok := errors.AsType[*admin.StatusError](err); ok && status.Code == http.StatusNotFound {
		return status
	}
	return nil
}

// WrongPortError returns an explanation if addr, given for flag, is a different port of a sidecar or a Kafka port.
// Otherwise it returns nil.
func WrongPortError(from hostnet.Host, flag, addr string, err error) error {
	if !errors.Is(err, io.EOF) && !errors.Is(err, syscall.ECONNRESET) && notFound(err) == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), identify.Timeout)
	defer cancel()
	var actual string
	switch listener := identify.SidecarHTTPFlag(ctx, from, addr); {
	case listener == flag:
		return nil
	case listener != "":
		actual = "a sidecar's " + listener + " port"
	case identify.At(ctx, from, addr, nil).Kafka:
		actual = "a port for Kafka clients"
	default:
		return nil
	}
	return fmt.Errorf("%s %s is %s; the default for %s is %s (%w)",
		flag, addr, actual, flag, settings.DefaultOf(strings.TrimPrefix(flag, "--")), err)
}

// Post sends a POST request to the admin API and returns the response, which is a message for the user.
func Post(c *subcommand.Invocation, route string) (string, error) {
	addr, err := AdminAddr(c)
	if err != nil {
		return "", err
	}
	ctx, stop := c.Interruptible()
	defer stop()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+addr+route, nil)
	if err != nil {
		return "", err
	}
	req.Header.Set(admin.ActionHeader, c.Command.Name)
	req.Header.Set("User-Agent", c.CommandPath())
	resp, err := admin.DirectTransport(c.Net).RoundTrip(req)
	switch {
	case ctx.Err() != nil:
		return "", errors.New("interrupted; the sidecar continues the operation")
	case err != nil:
		return "", adminError(c.Net, addr, err)
	}
	body, err := admin.ReadResponse(resp)
	if err != nil {
		return "", adminError(c.Net, addr, err)
	}
	return strings.TrimSpace(string(body)), nil
}

// ResponseOf encodes value as the admin API does.
func ResponseOf(label string, value any) (Response, error) {
	body, err := json.MarshalIndent(value, "", "  ")
	return Response{label, append(phrase.EscapeJSON(body), '\n')}, err
}
