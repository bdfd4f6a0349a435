package manifest

import "testing"

func TestBackfillJobSharesItsProcessesUnlessCommitsAreTrusted(t *testing.T) {
	input := deployment("web", directEnv)
	backfill(t, input, kafkaFlag).succeeds("has then been quiet for --final-wait (30s)").
		jobHas("- check", "--watch-pod", "- run", "--watch-pod").jobHas("shareProcessNamespace: true")
	backfill(t, input, kafkaFlag, "--trust-commits").succeeds("Done does not cover").
		jobHas("- run", "--trust-commits=true").jobLacks("--watch-pod", "shareProcessNamespace")

	onHost := deployment("web", directEnv, "hostPID: true")
	backfill(t, onHost, kafkaFlag).refuses("has hostPID", "--trust-commits")
	backfill(t, onHost, kafkaFlag, "--trust-commits").succeeds()
}
