# A base that survives namePrefix and nameSuffix, here or in an overlay. The Secret is not a resource, so it keeps its name.
#
#   kubectl create secret generic orders-sidecars --from-literal=join-token="$(openssl rand -hex 32)"
#   kubectl apply -k .
#   kubectl exec deploy/prod-orders -c offset-sidecar -- /offset-sidecar status     # 3 voters, in sync, …
#
# Two overlays in one namespace also need different pod labels. In each, set app and offset-sidecar/cluster with
# 'labels' and includeSelectors.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namePrefix: prod-
resources: [orders.yaml]
configurations: [names.yaml]
images:
  - {name: offset-sidecar, newName: offset-sidecar} # replace newName with your image, and add newTag
