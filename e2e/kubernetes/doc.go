// Package kubernetes tests the sidecar on a real Kubernetes cluster, which the script kube starts. It has one node,
// except in nodes_test.go.
//
// The tests need root and the build tag kubernetes (make kubernetes). Each test has its own namespace, which enforces
// the Pod Security level "restricted". It produces numbered records, and the pods run the program in counter, which
// reports each record that it processes. After every step, each pod must own partitions and no record may be missing.
// After an orderly step, no record may be repeated either, and no sidecar may have logged a warning or an error.
//
// The cluster has its own network, so the test binary builds the programs, starts the cluster, and then runs itself
// again on the node.
//
// # Environment
//
//	KUBE_DIR       use the cluster that 'kube start' started in this directory, and its Service default/kafka if any
//	KUBE_BINARIES  use the static binaries offset-sidecar, counter and released in this directory instead of building
//
// Without the build tag long there is only one test. 'make full' runs it with -short, which does not build the previous
// release, and prints the sidecars' warnings without failing, because they depend on the machine's load.
package kubernetes
