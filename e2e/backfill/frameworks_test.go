//go:build e2e

package backfill

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
)

// framework returns a command that runs one of rig.Frameworks at the address in the environment.
func (s *scene) framework(name string) *exec.Cmd {
	w := rig.Frameworks(s.T)[name]
	app := w.Command(s.T, "serve")
	script := fmt.Sprintf(`exec "$@" "$KAFKA_BOOTSTRAP_SERVERS" %s %[1]s '%s'`, s.name, w.Mode)
	cmd := exec.Command("sh", append([]string{"-c", script, "sh"}, app.Args...)...)
	cmd.Env = append(app.Environ(), "E2E_STATE_DIR="+rig.TempDir(s.T, "state"))
	return cmd
}

func TestSpringBootWithThreeThreadsAndAWebPort(t *testing.T) {
	rig.Install(t, "applications")
	s := newScene(t, rig.SharedLiveKafka(t), 6)
	for partition := range int32(6) {
		s.produce(partition, values(300))
		s.addRange(partition, 10, 290)
	}
	port, err := loopback.Reserve(2)
	rig.Check(t, err)

	dir := filepath.Join(rig.Paths(t).Cache, "spring-boot")
	script := fmt.Sprintf(`exec java -Xmx128m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -cp "$0:$0/*" boot.BootApp `+
		`--server.port=$((%d + OFFSET_SIDECAR_WORKER)) --topic=%s --spring.kafka.consumer.group-id=%[2]s`, port, s.name)
	s.expectExact(s.start(exec.Command("sh", "-c", script, dir), "--workers", "2", "--retries", "0", "--join-timeout", "4m"))
}

// kafkajs commits once for each response. The whole batch takes 75 s, and a response of 500 records 25 s.
func TestNestJSWithASlowHandlerKeepsCommitting(t *testing.T) {
	t.Parallel()
	s := newScene(t, rig.SharedLiveKafka(t), 1)
	s.records = s.send(s.producer(), 0, slices.Repeat([]string{"backlog"}, 1600))
	s.addRange(0, 0, 1500)
	s.expectExact(s.start(s.framework("nest-events"), "--retries", "0", "--stall-timeout", "60s"))
}

func TestConnectFileSinkStoresEachRecordOnce(t *testing.T) {
	rig.Install(t, "applications")
	s := newScene(t, rig.SharedLiveKafka(t), 1)
	var lines []string
	for offset := range 1000 {
		lines = append(lines, fmt.Sprint(offset))
	}
	s.produce(0, lines)
	s.addRange(0, 100, 900)

	dir := t.TempDir()
	worker := filepath.Join(dir, "worker.properties")
	rig.ReplaceFile(t, worker, []byte(`bootstrap.servers=${env:KAFKA_BOOTSTRAP_SERVERS}
config.providers=env
config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider
key.converter=org.apache.kafka.connect.storage.StringConverter
value.converter=org.apache.kafka.connect.storage.StringConverter
listeners=http://127.0.0.1:0
plugin.discovery=service_load
offset.flush.interval.ms=5000
consumer.group.id=`+s.name+`
offset.storage.file.filename=`+filepath.Join(dir, "source.offsets")))
	sink := filepath.Join(dir, "sink.properties")
	stored := filepath.Join(dir, "stored")
	rig.ReplaceFile(t, sink, []byte("name=sink\nconnector.class=FileStreamSink\ntopics="+s.name+"\nfile="+stored))

	connect := exec.Command("java", "-Xmx128m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1",
		"-cp", filepath.Join(rig.Paths(t).Cache, "connect-file/*"), "org.apache.kafka.connect.cli.ConnectStandalone", worker, sink)
	s.expect(s.start(connect, "--retries", "0", "--join-timeout", "4m"), 0)

	content, err := os.ReadFile(stored)
	if got := strings.Fields(string(content)); !slices.Equal(got, lines[100:900]) {
		t.Errorf("the sink has stored %v (%v), want 100 to 899", got, err)
	}
}

func TestReactorKafkaProcessesExactlyTheFile(t *testing.T) {
	s := simpleScene(t)
	s.expectExact(s.start(s.framework("reactor"), "--retries", "0"))
}

func TestGokaWithATableIsRefusedByOffset(t *testing.T) {
	t.Parallel()
	s := simpleScene(t)
	for _, suffix := range []string{"-other", "-table"} {
		_, err := s.admin().CreateTopic(rig.Context(t), 1, 1, nil, s.name+suffix)
		rig.Check(t, err)
	}
	p := s.start(s.framework("goka"))
	s.expect(p, 1, "uses Goka with the table "+s.name+"-table", "--by-key")
	s.checkNothingRead(p)
}

func TestFrameworksThatCannotWorkAreRefusedAtTheirFirstJoin(t *testing.T) {
	// Faust does not support Kafka 4.
	rig.Install(t, "frameworks")
	s := newScene(t, rig.OwnKafka(t, "3.7.2"), 4)
	s.produce(0, values(10))
	s.addRange(0, 0, 10)

	reasons := map[string]string{"faust": "uses Faust", "quix": "uses Quix Streams with state", "streams": "uses Kafka Streams"}
	rig.RunEach(t, reasons, 3, func(t *testing.T, name, reason string) {
		own := s.forSubtest(t)
		p := own.start(own.framework(name), "--max-drain", "1s")
		own.expect(p, 1, reason)
		own.checkNothingRead(p)
	})
}
