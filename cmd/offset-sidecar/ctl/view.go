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
	"net/url"
	"strconv"
	"strings"
	"syscall"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/identify"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/status"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/verb"
	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"gopkg.in/yaml.v3"
)

// view asks the sidecar at --admin for a page and shows it, as it came or as a table. Some have rows for CSV, too.
func view(c *verb.Line, page string, into any, table func(io.Writer) error, rows func(*csv.Writer)) error {
	formats := []string{"table", "json", "yaml"}
	if rows != nil {
		formats = append(formats, "csv")
	}
	output, err := verb.OutputOf(c, formats...)
	if err != nil {
		return err
	}
	answer, err := ask(c, page)
	if err != nil {
		return err
	}
	body := answer.body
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
	if err := answer.read(into); err != nil {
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

// answer is a page of the running sidecar, in JSON.
type answer struct {
	addr string // --admin
	body []byte
}

// ask has the sidecar at --admin answer.
func ask(c *verb.Line, page string) (answer, error) {
	addr, err := adminAddr(c)
	if err != nil {
		return answer{}, err
	}
	body, err := admin.Fetch("http://" + addr + page)
	if err != nil {
		return answer{}, unanswered(addr, err)
	}
	return answer{addr, body}, nil
}

func (a answer) read(into any) error {
	if err := json.Unmarshal(a.body, into); err != nil {
		return fmt.Errorf("--admin %s does not answer as a sidecar of this version does: %w", a.addr, err)
	}
	return nil
}

// oneGroup gives the only argument of a verb, a group.
func oneGroup(c *verb.Line) (string, error) {
	if len(c.Args) != 1 {
		return "", exit.Misuse(fmt.Errorf("name one GROUP (see '%s --help')", c.CommandPath()))
	}
	return c.Args[0], nil
}

// asYAML gives JSON, which is YAML, the form that one expects of that.
func asYAML(body []byte) ([]byte, error) {
	var document yaml.Node
	if err := yaml.Unmarshal(body, &document); err != nil {
		return nil, err
	}
	var loosen func(*yaml.Node)
	loosen = func(n *yaml.Node) {
		n.Style = 0
		for _, inner := range n.Content {
			loosen(inner)
		}
	}
	loosen(&document)
	return yaml.Marshal(&document)
}

// adminAddr is where the running sidecar has its admin pages.
func adminAddr(c *verb.Line) (string, error) {
	config, err := c.Values("run")
	if err != nil {
		return "", err
	}
	addr := config.Admin.Admin
	if _, port, _ := net.SplitHostPort(addr); addr == "" || port == "0" {
		return "", exit.Misuse(fmt.Errorf("--admin must be the address of the sidecar's admin pages; its log line \"ready\" names it"))
	}
	return addr, nil
}

// unanswered says what it means that a request to the admin pages has failed.
func unanswered(addr string, err error) error {
	if errors.Is(err, syscall.ECONNREFUSED) {
		return fmt.Errorf("no sidecar answers at --admin %s: is it running, with that --admin? (%w)", addr, err)
	}
	if what := misplaced("--admin", addr, err); what != nil {
		return what
	}
	if status := notFound(err); status != nil && !status.NoSuchRoute() { // there is no such group
		return fmt.Errorf("--admin %s: %s", addr, status.Text)
	}
	return fmt.Errorf("asking the sidecar at --admin %s: %w", addr, err)
}

// notFound returns the HTTP 404 in err, or nil.
func notFound(err error) *admin.StatusError {
	if status, ok := errors.AsType[*admin.StatusError](err); ok && status.Code == http.StatusNotFound {
		return status
	}
	return nil
}

// Members is the verb: who is in the cluster.
func Members(c *verb.Line) error {
	var s status.Members
	return view(c, "/members", &s, func(w io.Writer) error { return status.WriteMembers(w, &s) }, nil)
}

// Status is the verb: one sentence first, then what one looks for next.
func Status(c *verb.Line) error {
	var s status.Sidecar
	return view(c, "/status", &s, func(w io.Writer) error { return status.WriteSidecar(w, &s) }, nil)
}

// groupsList is the verb: all groups.
func groupsList(c *verb.Line) error {
	var all coordinator.Reports
	return view(c, "/groups?format=json", &all, func(w io.Writer) error { return admin.WriteGroups(w, &all) }, func(w *csv.Writer) {
		_ = w.Write([]string{"group", "state", "members", "partitions", "lag", "home", "status"})
		for _, g := range all.Groups {
			if g.State == coordinator.NoState { // programs would look for it in vain
				continue
			}
			members, partitions := int64(g.Members), int64(g.Offsets)
			_ = w.Write([]string{g.Group, g.State, cell(&members), cell(&partitions), cell(g.Lag), g.Home, g.Status})
		}
	})
}

// groupsDescribe is the verb: members and positions of a group.
func groupsDescribe(c *verb.Line) error {
	var r coordinator.Report
	return viewGroup(c, &r, func(w io.Writer) error { return admin.WriteGroup(w, &r) }, func(w *csv.Writer) {
		_ = w.Write([]string{"group", "topic", "partition", "offset", "end", "lag", "status"})
		for _, o := range r.Offsets {
			_ = w.Write([]string{r.Group, o.Topic, strconv.Itoa(int(o.Partition)), cell(&o.Offset), cell(o.End), cell(o.Lag), o.Status})
		}
	})
}

// cell is a number in CSV; what is not known is empty.
func cell(n *int64) string {
	if n == nil || *n < 0 {
		return ""
	}
	return strconv.FormatInt(*n, 10)
}

// groupsExplain is the verb: why a group is as it is.
func groupsExplain(c *verb.Line) error {
	var r coordinator.Report
	return viewGroup(c, &r, func(w io.Writer) error { admin.WriteExplanation(w, &r); return nil }, nil)
}

func viewGroup(c *verb.Line, into *coordinator.Report, table func(io.Writer) error, rows func(*csv.Writer)) error {
	group, err := oneGroup(c)
	if err != nil {
		return err
	}
	return view(c, "/groups/?format=json&group="+url.QueryEscape(group), into, table, rows)
}

// misplaced says what a sidecar has at an address that was taken for that of another of its flags; nil if the error has other reasons.
func misplaced(flag, addr string, err error) error {
	if !errors.Is(err, io.EOF) && !errors.Is(err, syscall.ECONNRESET) && notFound(err) == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), identify.Timeout)
	defer cancel()
	what := "a sidecar's " + identify.SidecarPage(ctx, addr)
	switch {
	case strings.HasSuffix(what, flag):
		return nil
	case !strings.HasSuffix(what, " "):
	case identify.At(ctx, addr, nil).Kafka:
		what = "a port for Kafka clients"
	default:
		return nil
	}
	usual := map[string]string{"--http": "127.0.0.1:19090", "--admin": "127.0.0.1:19091"}
	return fmt.Errorf("%s %s is %s: the %s of a sidecar is another port, usually %s (%w)", flag, addr, what, flag, usual[flag], err)
}
