package scaletest

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/bigkafka"
)

// Operation is a command or an HTTP request.
type Operation struct {
	// Text is a command's arguments, or GET and a path. Words in capitals are replaced, see Workload.expand.
	Text string
	// Job has the dimensions with which the operation's cost may grow.
	Job Dimension
	// Fails is set if the command must exit with 1.
	Fails bool
}

// A group's offsets grow with these.
const offsets = Topics | Partitions

// Operations lists what a user can run on a live sidecar, in an order in which each leaves the next its work. Backfills
// have benchmarks of their own.
var Operations = []Operation{
	{Text: "status"},
	{Text: "members"},
	{Text: "wait --http HTTP"},
	{Text: "doctor --upstream BROKER --data-dir DIR --http HTTP", Job: Cluster | offsets | Groups},
	{Text: "adopt running --bootstrap SIDECAR", Job: offsets | Members},
	{Text: "adopt --check OTHER --upstream BROKER", Job: Cluster | Groups},
	{Text: "handover running --bootstrap SIDECAR", Job: offsets | Members},

	{Text: "groups list", Job: Cluster | Groups},
	{Text: "groups list --topic orders-0", Job: Cluster | Groups | offsets},
	{Text: "groups describe running", Job: offsets | Members},
	{Text: "groups explain running -v", Job: offsets | Members},
	{Text: "groups history stopped", Job: offsets | History},
	{Text: "groups history stopped --events", Job: offsets | History}, // it looks for rewinds among the commits
	{Text: "groups peek stopped --topic orders-0:0", Job: offsets},
	{Text: "groups range stopped --processed --from MIDWAY", Job: offsets | History},
	{Text: "groups range stopped --written --from BEGAN", Job: offsets | History},
	{Text: "groups range stopped --backlog", Job: offsets},
	{Text: "groups export --output FILE", Job: offsets | Groups},

	{Text: "groups list --bootstrap BROKER", Job: Cluster | Groups | offsets},
	{Text: "groups describe OTHER --bootstrap BROKER"},
	{Text: "groups explain OTHER --observe 1s --bootstrap BROKER"},
	{Text: "groups export --bootstrap BROKER", Job: Cluster | Groups | offsets},

	{Text: "GET /"},
	{Text: "GET /live", Job: Cluster | Groups},
	{Text: "GET /status"},
	{Text: "GET /members"},
	{Text: "GET /groups?format=json", Job: Cluster | Groups},
	{Text: "GET /groups/running?format=json", Job: offsets | Members},
	{Text: "GET /history/stopped?format=json", Job: offsets | History},
	{Text: "GET /lag/stopped?format=json", Job: offsets | History},
	{Text: "GET /peek/stopped?topic=orders-0&partition=0", Job: offsets}, // it reads the group's report
	{Text: "GET /startup"},
	{Text: "GET /readyz"},
	{Text: "GET /livez?consumers", Job: offsets | Members},
	{Text: "GET /metrics", Job: offsets | Groups},

	{Text: "groups seek stopped --topic ordres-0 --to earliest", Job: Cluster | offsets, Fails: true},
	{Text: "groups seek running --all-topics --to earliest --live", Job: offsets | Members},
	{Text: "groups pause running --execute", Job: offsets | Members},
	{Text: "groups resume running --execute", Job: offsets | Members},
	{Text: "groups advance stopped orders-0:0:OFFSET-OFFSET", Job: offsets},
	{Text: "groups undo stopped --to MIDWAY --execute", Job: offsets | History},
	// These two check in the history that the undo which they print would work.
	{Text: "groups seek stopped --all-topics --to latest --execute", Job: offsets | History},
	{Text: "groups import FILE --group stopped --execute", Job: offsets | Groups | History},
	{Text: "groups clone stopped copy --execute", Job: offsets},
	{Text: "groups delete copy --execute", Job: offsets},
}

// perform runs an operation, and returns the size of its output.
func (w *Workload) perform(op Operation) (int, error) {
	if path, isHTTP := strings.CutPrefix(op.Text, "GET "); isHTTP {
		body, err := w.get(path)
		return len(body), err
	}

	args := strings.Fields(w.expand(op.Text))
	if !strings.Contains(op.Text, "--bootstrap") && args[0] != "wait" {
		args = append(args, "--admin", w.sidecar.Admin)
	}
	code, stdout, stderr := w.sidecar.Command(args)
	if op.Fails && code != 1 || !op.Fails && code != 0 {
		output := stdout + stderr
		return 0, fmt.Errorf("%s: exit code %d\n%s", op.Text, code, output[max(0, len(output)-1000):])
	}
	return len(stdout), nil
}

func (w *Workload) expand(text string) string {
	return strings.NewReplacer(
		"BROKER", w.Kafka.Addr(),
		"SIDECAR", w.sidecar.Listen,
		"HTTP", w.sidecar.HTTP,
		"OTHER", bigkafka.Group(0),
		"DIR", filepath.Join(w.dir, "data"),
		"FILE", filepath.Join(w.dir, "offsets.csv"),
		"BEGAN", w.began.Format(time.RFC3339),
		"MIDWAY", w.midway.Format(time.RFC3339),
		"OFFSET", fmt.Sprint(w.size.Commits),
	).Replace(text)
}

// get returns the body for a path of either HTTP listener. Of the event stream, it returns the list of groups.
func (w *Workload) get(path string) ([]byte, error) {
	addr := w.sidecar.Admin
	for _, probe := range []string{"/startup", "/readyz", "/livez", "/metrics"} {
		if strings.HasPrefix(path, probe) {
			addr = w.sidecar.HTTP
		}
	}
	req, err := http.NewRequest(http.MethodGet, "http://"+addr+path, nil)
	if err != nil {
		return nil, err
	}
	if path == "/" {
		req.Header.Set("Accept", "text/html")
	}

	client := http.Client{Transport: &http.Transport{DialContext: w.host.Connect, DisableKeepAlives: true}, Timeout: time.Minute}
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(resp.Body)
		return nil, fmt.Errorf("GET %s: %s: %s", path, resp.Status, text)
	}
	if path != "/live" {
		return io.ReadAll(resp.Body)
	}

	events := bufio.NewReader(resp.Body)
	for {
		line, err := events.ReadString('\n')
		if err != nil || strings.Contains(line, `"`+StoppedGroup+`"`) {
			return []byte(line), err
		}
	}
}
