//go:build kubernetes && long

package kubernetes

import (
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// addIdentity is an admission webhook that, like those of EKS and Azure, adds a variable to every init container.
func addIdentity(w http.ResponseWriter, r *http.Request) {
	var review struct {
		Request struct {
			UID    string
			Object struct{ Spec podSpec }
		}
	}
	_ = json.NewDecoder(r.Body).Decode(&review)
	var patches []string
	for i := range review.Request.Object.Spec.InitContainers {
		patches = append(patches, fmt.Sprintf(
			`{"op":"add","path":"/spec/initContainers/%d/env/-","value":{"name":"IDENTITY","value":"orders"}}`, i))
	}
	fmt.Fprintf(w, `{"apiVersion":"admission.k8s.io/v1","kind":"AdmissionReview",`+
		`"response":{"uid":%q,"allowed":true,"patchType":"JSONPatch","patch":%q}}`,
		review.Request.UID, base64.StdEncoding.EncodeToString([]byte("["+strings.Join(patches, ",")+"]")))
}

// The sidecar gets the Secret, a projected token, the pod's own token, and what a webhook adds, even one that is never
// invoked a second time.
func TestChartGivesTheSidecarItsLogin(t *testing.T) {
	a := newApp(t)
	webhook := httptest.NewTLSServer(http.HandlerFunc(addIdentity))
	defer webhook.Close()
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: webhook.Certificate().Raw})
	_, err := a.try(fmt.Sprintf(`{"apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingWebhookConfiguration",
  "metadata": {"name": %[1]q},
  "webhooks": [{"name": "identity.example.com", "clientConfig": {"url": %q, "caBundle": %q},
    "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": %[1]q}},
    "objectSelector": {"matchLabels": {"identity": "use"}},
    "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}],
    "reinvocationPolicy": "Never", "sideEffects": "None", "admissionReviewVersions": ["v1"]}]}`,
		a.namespace, webhook.URL, base64.StdEncoding.EncodeToString(ca)), "kubectl", "create", "-f", "-")
	check(t, err)
	defer a.kubectl("delete", "mutatingwebhookconfiguration", a.namespace)

	a.kubectl("create", "secret", "generic", "login", "--from-literal=client.properties=")
	flags := []string{"--set", "upstreamSecret=login,checkImage=false", "--set-json", `extraVolumes=[{"name": "token", ` +
		`"projected": {"sources": [{"serviceAccountToken": {"path": "token", "expirationSeconds": 3600}}]}}]`,
		"--set-json", `extraVolumeMounts=[{"name": "token", "mountPath": "/token"}]`}
	a.installChart(flags...)
	a.kubectl("label", "namespace", a.namespace, "pod-security.kubernetes.io/enforce-")
	wait.NoError(t, func() error { // until the API server has loaded the policy and the webhook
		spec, err := a.admit("identity: use, offset-sidecar/cluster: "+a.name,
			"{containers: [{name: a, image: i, args: ['"+upstream+"'], env: [{name: SECURITY_PROTOCOL, value: SASL_PLAINTEXT}]}]}")
		if err != nil {
			return err
		}
		return containsAll(fmt.Sprint(spec.InitContainers, spec.Volumes, spec.Containers[0]["env"]),
			"name:IDENTITY", "mountPath:/kafka", "mountPath:/token", "expirationSeconds:3600",
			"mountPath:/var/run/secrets/kubernetes.io/serviceaccount", "value:PLAINTEXT")
	})

	for _, c := range []struct{ setting, want string }{ // the protocol must be one that the sidecar accepts
		{`extraArgs=["--client-acls", "upstream"]`, "SASL_PLAINTEXT"},
		{`extraArgs=["--client-acls=off", "--listen-cert=/tls/crt", "--listen-key=/tls/key"]`, "SSL"},
		{`extraArgs=["--client-acls=upstream", "--listen-cert=/tls/crt", "--listen-key=/tls/key"]`, "SASL_SSL"},
		{`extraEnv=[{"name": "OFFSET_SIDECAR_CLIENT_ACLS", "value": "upstream"}]`, "SASL_PLAINTEXT"},
		{`extraEnv=[{"name": "OFFSET_SIDECAR_LISTEN_CERT", "value": ""}]`, "PLAINTEXT"},
		{`extraEnv=[{"name": "OFFSET_SIDECAR_LISTEN_CERT", "valueFrom": {"secretKeyRef": {"name": "s", "key": "k"}}}]`, "SSL"},
		{`extraArgs=["--client-acls=upstream", "--client-acls=off", "--listen-cert="]`, "PLAINTEXT"},
		{`extraArgs=["-client-acls='upstream'"]`, "SASL_PLAINTEXT"},
	} {
		a.installChart(append(flags, "--set-json", c.setting)...)
		wait.NoError(t, func() error {
			spec, err := a.admit("offset-sidecar/cluster: "+a.name,
				"{containers: [{name: a, image: i, args: ['"+upstream+"'], env: [{name: SECURITY_PROTOCOL, value: SASL_PLAINTEXT}, "+
					"{name: B_SECURITY_PROTOCOL, value: SASL_SSL}]}]}")
			if err != nil {
				return err
			}
			return containsAll(fmt.Sprint(spec.Containers[0]["env"]), "name:SECURITY_PROTOCOL value:"+c.want,
				"name:B_SECURITY_PROTOCOL value:"+c.want)
		})
	}

	a.installChart(append(flags, "--set", "anchors.enabled=true,anchors.serviceAccountName=orders",
		"--set", "anchors.podLabels.identity=use,networkPolicy.defaultDeny=egress,networkPolicy.loginPorts={88}")...)
	check(t, containsAll(a.kubectl("get", "statefulset,networkpolicy", "-o", "yaml"), "serviceAccountName: orders",
		"identity: use", "mountPath: /token", "secretName: login", "expirationSeconds: 3600", "port: 88"))
}

func containsAll(text string, wanted ...string) error {
	for _, want := range wanted {
		if !strings.Contains(text, want) {
			return fmt.Errorf("%q is missing from:\n%s", want, text)
		}
	}
	return nil
}
