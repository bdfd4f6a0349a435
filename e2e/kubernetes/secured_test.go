//go:build kubernetes && long

package kubernetes

import (
	"crypto/rand"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	securedHost    = "secured.default"
	securedBrokers = securedHost + ":9194" // SCRAM over TLS
	securedAdmin   = "10.244.0.1:9192"     // plaintext, for the test itself
)

// A user runs the guide's command on a running application, and from then on only the commands that it prints.
func TestManifestLeadsThroughSecuredKafka(t *testing.T) {
	kafka := startSecuredKafka(t)
	for name, trust := range map[string]string{
		"CA in a variable": "{name: KAFKA_SSL_TRUSTSTORE_CERTIFICATES, " +
			"valueFrom: {secretKeyRef: {name: ca, key: ca.crt}}}",
		"CA in a volume": "{name: KAFKA_SSL_TRUSTSTORE_LOCATION, value: /kafka/ca/ca.crt}",
	} {
		t.Run(name, func(t *testing.T) {
			a := newAppOn(t, securedAdmin, securedBrokers)
			kafka.admit(a)
			original := a.securedDeployment(trust)
			a.direct = true
			a.orderly("install without sidecars", 3, func() { a.rollOut(original) })
			a.direct = false

			user := kafka.newTerminal(t)
			writeFile(t, filepath.Join(user.dir, "deployment.yaml"), original)
			result, refusal, err := user.try(fmt.Sprintf("offset-sidecar manifest deployment.yaml --name %s "+
				"--full --rewire --image %s --upstream %s", a.name, current.image, securedBrokers))
			if err == nil || result != "" {
				t.Fatalf("want a refusal without --upstream-config, got %v and:\n%s", err, result)
			}
			result, steps := user.follow(refusal)
			user.follow(strings.ReplaceAll(steps, "User:USER", "User:"+a.name))

			warnings := a.lossless("add the sidecars", 3, func() {
				a.rollOut(result)
				a.waitForAdoption()
			})
			for _, warning := range warnings {
				// Reading a group's consumer.* settings takes an optional ACL, which the user was not told to grant.
				if !strings.Contains(warning.text, "cannot copy the group's configuration") {
					t.Error(warning)
				}
			}

			if strings.Contains(steps, "__consumer_offsets") {
				t.Errorf("the user was told to grant access to other teams' offsets:\n%s", steps)
			}

			a.rewindLive()
			a.abrupt("lose all pods", 3, func() {
				pods := a.pods()
				a.signalPods("STOP", pods...)
				a.forceDelete(pods...)
			})
			a.step("scale to zero and back during a pause", 3, a.scaleToZeroWhilePaused)
			a.rollBack("apply the original file", func() { a.apply(original) })
		})
	}
}

// scaleToZeroWhilePaused checks that new pods, which have no disks from before, find the group paused. It then resumes it.
func (a *app) scaleToZeroWhilePaused() {
	a.groups(a.pods()[0], "pause")
	a.setReplicas(0)
	wait.For(a.t, "all pods to be gone", func() bool { return len(a.allPods()) == 0 })

	reports := len(a.records.since(0))
	a.setReplicas(3)
	a.waitForPods(3, pod.ready)
	wait.NoError(a.t, func() error {
		list, err := a.sidecarCommand(a.pods()[0], "groups", "list")
		if err == nil && !strings.Contains(list, "paused") {
			return fmt.Errorf("the group is not paused:\n%s", list)
		}
		return err
	})
	if read := len(a.records.since(reports)); read > 0 {
		a.t.Errorf("the new pods have read %d records during the pause", read)
	}
	a.groups(a.pods()[0], "resume")
}

// waitForAdoption waits until the sidecars own the group, which a live rewind needs.
func (a *app) waitForAdoption() {
	a.t.Helper()
	isOwned := regexp.MustCompile(`(?m)^` + a.namespace + `\s.*\ssidecars(\s|$)`)
	wait.NoError(a.t, func() error {
		list, err := a.sidecarCommand(a.pods()[0], "groups", "list")
		if err == nil && !isOwned.MatchString(list) {
			return fmt.Errorf("the sidecars do not own the group:\n%s", list)
		}
		return err
	})
}

// securedKafka is a broker on the node that denies whatever its ACLs do not allow.
type securedKafka struct {
	admin  *kadm.Client
	caFile string
}

func startSecuredKafka(t *testing.T) *securedKafka {
	dir := t.TempDir()
	rig.NewCertAuthority(t).Issue(t, dir, "broker", securedHost)
	key, err := os.ReadFile(filepath.Join(dir, "broker.key"))
	check(t, err)
	certificate, err := os.ReadFile(filepath.Join(dir, "broker.crt"))
	check(t, err)
	writeFile(t, filepath.Join(dir, "broker.pem"), string(key)+string(certificate))

	listeners := "PLAINTEXT://" + securedAdmin + ",CONTROLLER://127.0.0.1:9193,SASL_SSL://10.244.0.1:9194"
	kafka, err := lab.StartKafka(lab.KafkaConfig{
		Dir:    dir,
		Listen: netip.MustParseAddrPort(securedAdmin),
		Props: map[string]string{
			"listeners":                      listeners,
			"advertised.listeners":           "PLAINTEXT://" + securedAdmin + ",SASL_SSL://" + securedBrokers,
			"listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL",
			"ssl.keystore.type":              "PEM",
			"ssl.keystore.location":          filepath.Join(dir, "broker.pem"),
			"authorizer.class.name":          "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
			"super.users":                    "User:ANONYMOUS;User:admin",
			"sasl.enabled.mechanisms":        "SCRAM-SHA-512",

			"listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config": scramModule + ";",
		},
	})
	check(t, err)
	t.Cleanup(kafka.Stop)

	_, err = lab.Run(nil, "./kube", "service", "secured", "9194")
	check(t, err)
	t.Cleanup(func() { _, _ = lab.Run(nil, "kubectl", "delete", "service/secured", "endpointslice/secured") })

	admin, err := kadm.NewOptClient(kgo.SeedBrokers(securedAdmin))
	check(t, err)
	t.Cleanup(admin.Close)
	return &securedKafka{admin: admin, caFile: filepath.Join(dir, "broker.ca")}
}

const scramModule = "org.apache.kafka.common.security.scram.ScramLoginModule required"

// createUser gives a user a new password, and returns its sasl.jaas.config.
func (k *securedKafka) createUser(t testing.TB, name string) string {
	user := kadm.UpsertSCRAM{User: name, Mechanism: kadm.ScramSha512, Iterations: 4096, Password: rand.Text()}
	altered, err := k.admin.AlterUserSCRAMs(t.Context(), nil, []kadm.UpsertSCRAM{user})
	check(t, err)
	check(t, altered.Error())
	return fmt.Sprintf("%s username=%q password=%q;", scramModule, name, user.Password)
}

// admit creates an application's user and Secrets, with only the ACLs that it needs without sidecars.
func (k *securedKafka) admit(a *app) {
	a.kubectl("create", "secret", "generic", "user", "--from-literal=sasl.jaas.config="+k.createUser(a.t, a.name))
	a.kubectl("create", "secret", "generic", "ca", "--from-file=ca.crt="+k.caFile)

	for _, acls := range []*kadm.ACLBuilder{
		kadm.NewACLs().Topics(a.namespace).Groups(a.namespace).Operations(kadm.OpRead),
		kadm.NewACLs().Topics(a.namespace + "-reports").Operations(kadm.OpWrite),
	} {
		acls = acls.Allow("User:" + a.name).ResourcePatternType(kadm.ACLPatternLiteral)
		results, err := k.admin.CreateACLs(a.t.Context(), acls)
		check(a.t, err)
		for _, result := range results {
			check(a.t, result.Err)
		}
	}
}

// securedDeployment returns the application's Deployment with a login. trust is the variable for the CA.
func (a *app) securedDeployment(trust string) string {
	const login = "{name: KAFKA_SECURITY_PROTOCOL, value: SASL_SSL}, " +
		"{name: KAFKA_SASL_MECHANISM, value: SCRAM-SHA-512}, " +
		"{name: KAFKA_SASL_JAAS_CONFIG, valueFrom: {secretKeyRef: {name: user, key: sasl.jaas.config}}}, "
	return strings.NewReplacer(
		"metadata: {", "metadata: {namespace: "+a.namespace+", ",
		"env: [", "volumeMounts: [{name: ca, mountPath: /kafka/ca}], env: ["+login+trust+", ",
		"containers:", "volumes: [{name: ca, secret: {secretName: ca}}]\n      containers:",
	).Replace(a.deployment())
}

// terminal is a user's shell, which has offset-sidecar, kafka-acls.sh and an administrator's login.
type terminal struct {
	t   *testing.T
	dir string
}

func (k *securedKafka) newTerminal(t *testing.T) terminal {
	dir := t.TempDir()
	check(t, os.Symlink(current.path, filepath.Join(dir, "offset-sidecar")))
	writeFile(t, filepath.Join(dir, "admin.properties"), "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\n"+
		"ssl.truststore.type=PEM\nssl.truststore.location="+k.caFile+"\nsasl.jaas.config="+k.createUser(t, "admin"))

	paths, err := lab.Setup()
	check(t, err)

	// On the node, Java cannot find its control group, and would print a stack trace about it.
	script := "#!/bin/sh\nexec java -XX:-UseContainerSupport"
	for _, arg := range paths.Java(lab.Newest, "96m", "org.apache.kafka.tools.AclCommand") {
		script += " " + phrase.ShellQuote(arg)
	}
	check(t, os.WriteFile(filepath.Join(dir, "kafka-acls.sh"), []byte(script+` "$@"`), 0o755))
	return terminal{t, dir}
}

// try runs a script until its first failure.
func (u terminal) try(script string) (stdout, stderr string, err error) {
	var messages strings.Builder
	cmd := exec.CommandContext(u.t.Context(), "bash", "-ec", script)
	cmd.Dir = u.dir
	cmd.Env = append(os.Environ(), "PATH="+u.dir+":"+os.Getenv("PATH"))
	cmd.Stderr = &messages

	out, err := cmd.Output()
	u.t.Logf("$ %s\n%s", script, &messages)
	return string(out), messages.String(), err
}

// printedCommand matches an indented command with its continuation lines.
var printedCommand = regexp.MustCompile(`(?m)^  (printf|offset-sidecar|kubectl|kafka-acls\.sh) (.*\\\n)*.*$`)

// follow runs the commands in a message.
func (u terminal) follow(message string) (stdout, stderr string) {
	u.t.Helper()
	stdout, stderr, err := u.try(strings.Join(printedCommand.FindAllString(message, -1), "\n"))
	check(u.t, err)
	return stdout, stderr
}
