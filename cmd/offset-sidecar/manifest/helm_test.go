package manifest

import (
	"os"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
)

// postRender runs the command as Helm's plugin does, on a chart that names no namespace.
func postRender(t *testing.T, namespace, input string, flags ...string) outcome {
	rendered, err := os.Open(cmdtest.File(t, "in.yaml", strings.ReplaceAll(input, ", namespace: shop", "")))
	if err != nil {
		t.Fatal(err)
	}
	stdin := os.Stdin
	os.Stdin = rendered
	defer func() {
		os.Stdin = stdin
		_ = rendered.Close()
	}()

	env := []string{"HELM_PLUGIN_NAME=offset-sidecar", "HELM_NAMESPACE=" + namespace}
	code, stdout, stderr := call(t, env, append([]string{"manifest", "--full", "--rewire", "--image=ours:1"}, flags...)...)

	// The help is of use under Helm too, unlike any other command line.
	stderr = strings.ReplaceAll(stderr, "'offset-sidecar manifest --help'", "the help")
	return outcome{t, code, stdout, stderr}.neverSays("overlay").neverSays("offset-sidecar manifest").neverSays("--full")
}

func TestHelmUserIsGivenHelmsCommand(t *testing.T) {
	const start = "helm upgrade … --post-renderer offset-sidecar --post-renderer-args="
	postRender(t, "", deployment("web", env("SEEDS=kafka:9092", "SECURITY_PROTOCOL=SSL")), "--upstream-from=SEEDS").
		refuses(start, "--post-renderer-args=--upstream-config=web-sidecar.properties 7>&2\n").neverSays("--rewire")
	postRender(t, "", withEnvFrom+brokersInMap, kafkaFlag).
		refuses(start, "--post-renderer-args=--upstream-from=SEEDS 7>&2\n", "--post-renderer-args=--assume-upstream")
	postRender(t, "", withEnvFrom, kafkaFlag, assumed).succeeds("are guesses", helmFlagsHint)

	shared := deployment("web", env("KAFKA_HOST=kafka", "KAFKA_PORT=9092", "SCHEMAS=http://$(KAFKA_HOST):8081"))
	postRender(t, "", shared, kafkaFlag).refuses("--post-renderer-args=--rewire=false")
}

func TestHelmUserIsToldTheReleasesNamespace(t *testing.T) {
	input := deployment("web", directEnv)
	result := postRender(t, "billing", input, "--upstream-from=KAFKA_BROKERS").
		succeeds("generic web-sidecars -n billing ").neverSays("NAMESPACE").neverSays(helmFlagsHint)
	if strings.Contains(result.stdout, "billing") {
		t.Errorf("the output names the namespace, which is Helm's to choose:\n%s", result.stdout)
	}
	postRender(t, "", input, kafkaFlag).succeeds("in the release's namespace")
}
