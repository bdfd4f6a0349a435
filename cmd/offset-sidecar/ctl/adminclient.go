package ctl

import (
	"context"
	"encoding/csv"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"syscall"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/identify"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/settings"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/status"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"go.yaml.in/yaml/v3"
)

// showAdminResource is showResponse for a route of the admin API.
func showAdminResource(c *subcommand.Invocation, route string, into any, table func(io.Writer) error) error {
	return showResponse(c, func() (adminResponse, error) { return adminGet(c, route) }, into, table, nil)
}

// showResponse prints the result of fetch in the --output format. For a table or CSV, it decodes the response into into
// and calls table or rows. A nil rows means that CSV is not supported.
func showResponse(
	c *subcommand.Invocation, fetch func() (adminResponse, error),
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
	if err := resp.decode(into); err != nil {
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

// adminResponse is a JSON response of the admin API, or its equivalent from --bootstrap.
type adminResponse struct {
	label string // the flag and address that it came from
	body  []byte
}

// adminGet fetches route from the sidecar at --admin.
func adminGet(c *subcommand.Invocation, route string) (adminResponse, error) {
	addr, err := adminAddr(c)
	if err != nil {
		return adminResponse{}, err
	}
	body, err := admin.Fetch("http://" + addr + route)
	if err != nil {
		return adminResponse{}, adminError(addr, err)
	}
	return adminResponse{"--admin " + addr, body}, nil
}

func (a adminResponse) decode(into any) error {
	if err := json.Unmarshal(a.body, into); err != nil {
		return fmt.Errorf("invalid response from %s; is it a sidecar of this version? (%w)", a.label, err)
	}
	return nil
}

// groupArg returns the subcommand's single GROUP argument.
func groupArg(c *subcommand.Invocation) (string, error) {
	if len(c.Args) != 1 {
		return "", usageError(c, "expected one GROUP argument")
	}
	return c.Args[0], nil
}

// usageError returns a usage error that points to the subcommand's help.
func usageError(c *subcommand.Invocation, message string) error {
	return exit.UsageError(fmt.Errorf("%s (see '%s --help')", message, c.CommandPath()))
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

// adminAddr returns the address of the running sidecar's admin API.
func adminAddr(c *subcommand.Invocation) (string, error) {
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
func adminError(addr string, err error) error {
	if errors.Is(err, syscall.ECONNREFUSED) {
		return fmt.Errorf("cannot reach a sidecar at --admin %s; check that it is running and uses this address (%w)%s",
			addr, err, forwardHint("its admin port", settings.PortOf(addr)))
	}
	if wrongPort := wrongPortError("--admin", addr, err); wrongPort != nil {
		return wrongPort
	}
	if status := notFound(err); status != nil && !status.NoSuchRoute() {
		return noGroupError(fmt.Sprintf("--admin %s: %s", addr, status.Text))
	}
	return fmt.Errorf("request to --admin %s failed: %w", addr, err)
}

// noGroupError means that the sidecars have nothing on the requested group.
type noGroupError string

func (e noGroupError) Error() string { return string(e) }

// notFound returns the HTTP 404 in err, or nil.
func notFound(err error) *admin.StatusError {
	if status, ok := errors.AsType[*admin.StatusError](err); ok && status.Code == http.StatusNotFound {
		return status
	}
	return nil
}

// Members implements 'members'.
func Members(c *subcommand.Invocation) error {
	var s status.Members
	return showAdminResource(c, "/members", &s, func(w io.Writer) error { return status.WriteMembers(w, &s) })
}

// Status implements 'status'.
func Status(c *subcommand.Invocation) error {
	var s status.Sidecar
	return showAdminResource(c, "/status", &s, func(w io.Writer) error { return status.WriteSidecar(w, &s) })
}

// groupsList implements 'groups list'.
func groupsList(c *subcommand.Invocation) error {
	var all report.List
	table := func(w io.Writer) error { return admin.WriteGroups(w, &all) }
	fetch := reportFetcher(c, api.ListView, (*kafkaClient).listFromBroker)
	return showResponse(c, fetch, &all, table, func(w *csv.Writer) {
		_ = w.Write([]string{"group", "state", "members", "partitions", "lag", "home", "status"})
		for _, g := range all.Groups {
			if g.State == report.DeadState { // not a real group, so it would mislead scripts
				continue
			}
			members, partitions := int64(g.Members), int64(g.Offsets)
			_ = w.Write([]string{
				g.Group, g.State, csvInt(&members), csvInt(&partitions), csvInt(g.Lag), g.Home, g.Status,
			})
		}
	})
}

// groupsDescribe implements 'groups describe'.
func groupsDescribe(c *subcommand.Invocation) error {
	var r report.Report
	table := func(w io.Writer) error { return admin.WriteGroup(w, &r) }
	return showGroup(c, (*kafkaClient).describeFromBroker, &r, table, func(w *csv.Writer) {
		_ = w.Write([]string{"group", "topic", "partition", "offset", "end", "lag", "status"})
		for _, o := range r.Offsets {
			partition := strconv.Itoa(int(o.Partition))
			_ = w.Write([]string{
				r.Group, o.Topic, partition, csvInt(&o.Offset), csvInt(o.End), csvInt(o.Lag), o.Status,
			})
		}
	})
}

// csvInt formats n for CSV. An unknown value, nil or negative, is empty.
func csvInt(n *int64) string {
	if n == nil || *n < 0 {
		return ""
	}
	return strconv.FormatInt(*n, 10)
}

// groupsExplain implements 'groups explain'.
func groupsExplain(c *subcommand.Invocation) error {
	var r report.Report
	return showGroup(c, nil, &r, func(w io.Writer) error {
		if c.Bool("verbose") || r.Verdict == "" { // older sidecars give no verdict
			admin.WriteExplanation(w, &r)
		} else {
			admin.WriteVerdict(w, &r)
		}
		return nil
	}, nil)
}

func showGroup(
	c *subcommand.Invocation, fallback brokerReport,
	into *report.Report, table func(io.Writer) error, rows func(*csv.Writer),
) error {
	if _, err := groupArg(c); err != nil {
		return err
	}
	return showResponse(c, reportFetcher(c, api.GroupView, fallback), into, table, rows)
}

// wrongPortError returns an explanation if addr, given for flag, is a different port of a sidecar or a Kafka port.
// Otherwise it returns nil.
func wrongPortError(flag, addr string, err error) error {
	if !errors.Is(err, io.EOF) && !errors.Is(err, syscall.ECONNRESET) && notFound(err) == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), identify.Timeout)
	defer cancel()
	var actual string
	switch listener := identify.SidecarHTTPFlag(ctx, addr); {
	case listener == flag:
		return nil
	case listener != "":
		actual = "a sidecar's " + listener + " port"
	case identify.At(ctx, addr, nil).Kafka:
		actual = "a port for Kafka clients"
	default:
		return nil
	}
	return fmt.Errorf("%s %s is %s; the default for %s is %s (%w)",
		flag, addr, actual, flag, settings.DefaultOf(strings.TrimPrefix(flag, "--")), err)
}
