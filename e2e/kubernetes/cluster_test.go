//go:build kubernetes

package kubernetes

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"
)

// api is a client of the API server. Tests poll with it, because kubectl would take the pods' CPU.
var api = http.Client{Timeout: time.Minute}

func connectAPI() error {
	pki := filepath.Join(os.Getenv("KUBE_DIR"), "pki")
	admin, err := tls.LoadX509KeyPair(filepath.Join(pki, "admin.crt"), filepath.Join(pki, "admin.key"))
	if err != nil {
		return err
	}
	ca, err := os.ReadFile(filepath.Join(pki, "ca.crt"))
	config := &tls.Config{Certificates: []tls.Certificate{admin}, RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(ca)
	api.Transport = &http.Transport{TLSClientConfig: config}
	return err
}

// get decodes the API object at path into v.
func get(path string, v any) error {
	resp, err := api.Get("https://127.0.0.1:6443" + path)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("GET %s: %s", path, resp.Status)
	}
	return json.NewDecoder(resp.Body).Decode(v)
}

// pod has the fields of a Pod that the tests read.
type pod struct {
	Metadata struct{ Name, DeletionTimestamp string }
	Spec     struct {
		NodeName   string
		Containers []struct {
			Name string
			Env  []struct{ Name, Value string }
		}
	}
	Status struct {
		Phase                                    string
		Conditions                               []condition
		InitContainerStatuses, ContainerStatuses []containerStatus
	}
}

type condition struct{ Type, Status string }

type containerStatus struct {
	Name, ContainerID, Image string
	RestartCount             int
}

func (p pod) ready() bool {
	return p.Metadata.DeletionTimestamp == "" && slices.Contains(p.Status.Conditions, condition{"Ready", "True"})
}

// container returns the status of a container, which is empty if the pod has no such container.
func (p pod) container(name string) containerStatus {
	for _, c := range slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses) {
		if c.Name == name {
			return c
		}
	}
	return containerStatus{}
}

// brokers returns the application's bootstrap servers.
func (p pod) brokers() (value string) {
	for _, c := range p.Spec.Containers {
		for _, e := range c.Env {
			if c.Name == "app" && e.Name == "KAFKA_BOOTSTRAP_SERVERS" {
				value = e.Value
			}
		}
	}
	return value
}

// podLogs collects the logs of all containers in a namespace. It keeps the kubelet's files open, so that it also gets
// the last lines of deleted pods.
type podLogs struct {
	mu    sync.Mutex
	lines []logLine
}

type logLine struct{ time, pod, container, text string }

func (l logLine) String() string { return fmt.Sprintf("%.12s %s %s", l.time, l.pod, l.text) }

// follow collects logs until ctx is done.
func (l *podLogs) follow(ctx context.Context, namespace string) {
	pattern := filepath.Join("var-log/pods", namespace+"_*", "*", "*.log")
	readers, partial := map[string]*bufio.Reader{}, map[string]string{}
	for ; ctx.Err() == nil; time.Sleep(pollInterval) {
		onFirstNode, _ := filepath.Glob(filepath.Join(os.Getenv("KUBE_DIR"), pattern))
		onWorkers, _ := filepath.Glob(filepath.Join(os.Getenv("KUBE_DIR"), "nodes/*", pattern))
		for _, path := range slices.Concat(onFirstNode, onWorkers) {
			if readers[path] != nil {
				continue
			}
			if file, err := os.Open(path); err == nil {
				defer file.Close()
				readers[path] = bufio.NewReader(file)
			}
		}
		for path, reader := range readers {
			for {
				text, err := reader.ReadString('\n')
				if partial[path] += text; err != nil {
					break
				}
				l.add(path, partial[path])
				partial[path] = ""
			}
		}
	}
}

// add records a line of NAMESPACE_POD_UID/CONTAINER/N.log, whose format is "DATE'T'TIME STREAM TAG TEXT".
func (l *podLogs) add(path, line string) {
	fields := strings.SplitN(strings.TrimSuffix(line, "\n"), " ", 4)
	if len(fields) < 4 || strings.Contains(fields[3], " got ") { // the counter prints one for each record
		return
	}
	dir := filepath.Dir(path)
	_, clock, _ := strings.Cut(fields[0], "T")
	pod := strings.Split(filepath.Base(filepath.Dir(dir)), "_")[1]
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, logLine{clock, pod, filepath.Base(dir), fields[3]})
}

// since returns the lines collected after the first n, in order of time.
func (l *podLogs) since(n int) []logLine {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.SortedStableFunc(slices.Values(l.lines[n:]), func(a, b logLine) int {
		return strings.Compare(a.time, b.time)
	})
}
