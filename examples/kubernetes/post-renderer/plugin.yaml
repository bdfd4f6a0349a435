# A Helm 4 post-renderer that adds the sidecar to a chart's workloads. offset-sidecar must be in PATH.
# See docs/guides/kubernetes-tools.md#as-a-helm-post-renderer.
apiVersion: v1
type: postrenderer/v1
name: offset-sidecar
version: 0.3.0
runtime: subprocess
runtimeConfig:
  platformCommand:
    - command: sh
      # Helm 4.0.0 sets the variable, but would expand ${HELM_PLUGIN_DIR} to nothing.
      args: [-c, '. "$(printenv HELM_PLUGIN_DIR)/render"', render]
