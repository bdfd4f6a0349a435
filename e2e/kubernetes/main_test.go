//go:build kubernetes

package kubernetes

import (
	"crypto/sha256"
	"errors"
	"flag"
	"fmt"
	"log"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

const (
	release  = "0.9.0" // the version that the upgrade tests start from
	upstream = "kafka.default:9092"
	examples = "../../examples/kubernetes"
)

// program is a binary and the image that contains it.
type program struct{ path, image string }

var current, released, counter program

func TestMain(m *testing.M) {
	flag.Parse()
	run := runOnNode
	if _, err := os.Stat("/run/kube-test"); err != nil { // exists only on the node
		run = runOnHost
	}
	err := run(m)
	lab.Cleanup()
	if err != nil {
		log.Fatal(err)
	}
}

// runOnHost builds the programs, starts a cluster, and runs this test binary on its node.
func runOnHost(*testing.M) error {
	if os.Getenv("KUBE_BINARIES") == "" {
		if err := build(); err != nil {
			return err
		}
	}
	if os.Getenv("KUBE_DIR") == "" {
		stop, err := startCluster()
		if err != nil {
			return err
		}
		defer stop()
	}
	cmd := exec.Command("./kube", append([]string{"exec"}, os.Args...)...)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	return cmd.Run()
}

// build builds the programs and sets KUBE_BINARIES.
func build() error {
	if _, err := lab.Setup(); err != nil { // the node cannot download Kafka
		return err
	}
	dir, err := lab.TempDir("bin")
	if err != nil {
		return err
	}
	_, err = lab.RunSlow([]string{"CGO_ENABLED=0"}, "go", "build", "-trimpath", "-ldflags=-s -w", "-o", dir,
		"../../cmd/offset-sidecar", "./counter")
	if err != nil {
		return err
	}
	if !testing.Short() {
		binary, err := lab.BuildVersion(release)
		if err != nil {
			return err
		}
		if err := os.Rename(binary, filepath.Join(dir, "released")); err != nil {
			return err
		}
	}
	return os.Setenv("KUBE_BINARIES", dir)
}

// startCluster starts a cluster and sets KUBE_DIR. The cluster stops when stop is called or this process dies.
func startCluster() (stop func(), err error) {
	if _, err := lab.Install("kubernetes"); err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "kube-")
	if err != nil {
		return nil, err
	}
	if err := errors.Join(os.Chmod(dir, 0o755), os.Setenv("KUBE_DIR", dir)); err != nil {
		return nil, err
	}
	// The watchdog waits for the end of its stdin. It has its own session, so that Ctrl-C does not reach it.
	watchdog := exec.Command("bash", "-c", "read; ./kube stop")
	watchdog.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	stdin, err := watchdog.StdinPipe()
	if err != nil {
		return nil, err
	}
	if err := watchdog.Start(); err != nil {
		return nil, err
	}
	stop = func() {
		if err := errors.Join(stdin.Close(), watchdog.Wait()); err != nil {
			log.Printf("stop the cluster in %s: %v", dir, err)
		}
	}
	if _, err := lab.RunSlow(nil, "./kube", "start"); err != nil {
		logs, _ := lab.Run(nil, "bash", "-c", `tail -n 20 "$KUBE_DIR"/log/*`)
		stop()
		return nil, fmt.Errorf("%w\n%s", err, logs)
	}
	return stop, nil
}

// runOnNode loads the images, starts Kafka unless the cluster has one, and runs the tests.
func runOnNode(m *testing.M) error {
	err := errors.Join(connectAPI(), current.load("offset-sidecar", "offset-sidecar"), counter.load("counter", "counter"))
	if !testing.Short() {
		err = errors.Join(err, released.load("released", "offset-sidecar"))
	}
	if err != nil {
		return err
	}
	if get("/api/v1/namespaces/default/services/kafka", new(any)) != nil {
		stop, err := startKafka("kafka", "9092")
		if err != nil {
			return err
		}
		defer stop()
	}
	if m.Run() != 0 {
		return errors.New("tests failed")
	}
	return nil
}

// startKafka starts a broker on the node, behind a Service in the namespace default.
func startKafka(service, port string) (stop func(), err error) {
	dir, err := lab.TempDir("kafka")
	if err != nil {
		return nil, err
	}
	addr := netip.MustParseAddrPort("10.244.0.1:" + port)
	kafka, err := lab.StartKafka(lab.KafkaConfig{Dir: dir, Listen: addr, Defaults: true})
	if err != nil {
		return nil, err
	}
	_, err = lab.Run(nil, "./kube", "service", service, port)
	return func() {
		_, _ = lab.Run(nil, "kubectl", "delete", "service/"+service, "endpointslice/"+service)
		kafka.Stop()
	}, err
}

// load imports an image with the layout of the Dockerfile, whose entry point is a file in KUBE_BINARIES.
func (p *program) load(file, entryPoint string) error {
	p.path = filepath.Join(os.Getenv("KUBE_BINARIES"), file)
	binary, err := os.ReadFile(p.path)
	if err != nil {
		return err
	}
	p.image = fmt.Sprintf("kubetest-%s:%.6x", file, sha256.Sum256(binary))
	root, err := lab.TempDir("image")
	if err != nil {
		return err
	}
	data := filepath.Join(root, "data")
	err = errors.Join(os.WriteFile(filepath.Join(root, entryPoint), binary, 0o755),
		os.Mkdir(data, 0), os.Chmod(data, os.ModeSticky|0o777))
	if err != nil {
		return err
	}
	_, err = lab.RunSlow(nil, "./kube", "image", p.image, root, fmt.Sprintf(`{"User": "65532:65532",
		"Entrypoint": [%q], "Env": ["PATH=/", "XDG_STATE_HOME=/data", "CONTAINER_OF=offset-sidecar"]}`, entryPoint))
	return err
}

// check fails the test immediately if err is not nil.
func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
