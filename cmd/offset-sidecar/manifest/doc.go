// Package manifest implements 'offset-sidecar manifest', which adds a sidecar to a Kubernetes workload and prints a
// patch or the whole input, or writes a Kustomize component.
//
// It only transforms YAML and never contacts a cluster. Its output is usually applied unread, so if the result is known
// not to work, it prints nothing and fails with the command that would work. So it does if the result could reach
// another Kafka cluster, or open a port, on a guess. Any other suspicion becomes a note on stderr.
//
// # Files
//
//	manifest.go        the command
//	input.go           reading files and folders
//	index.go           finding the objects that concern a workload
//	output.go          printing documents, each in its author's style
//	layout.go          keeping the lines of an object that have not changed
//	component.go       the patches of a Kustomize component
//	componentdir.go    its files, with component.tmpl
//	componentnotes.go  what it may change in an overlay
//	report.go          notes and warnings
//	guesses.go         refusing to redirect the application, or to share its login, on a guess
//	known.go           the table of the names, images and addresses that are recognized
//	selection.go       which workloads get a sidecar
//	workload.go        the sidecar's settings
//	sidecar.tmpl       the YAML that is added, and the user's next steps
//	storage.go         its data volume, and whether private offsets would last on that
//	application.go     the application's containers and ports, and the sidecar's place among them
//	setting.go         a container's variables, arguments and mounted files
//	mention.go         finding addresses and protocols in those settings
//	clusters.go        which cluster each address and protocol belongs to
//	upstream.go        --upstream-from, and the warnings about a literal --upstream
//	rewire.go          pointing those of the upstream cluster at the sidecar
//	sideeffects.go     other connections that share a rewired protocol or variable
//	security.go        whether the sidecar needs a login, and a properties file for it
//	login.go           giving the sidecar the variables and mounts that its login needs
//	neighbours.go      autoscalers, network policies and other things that the sidecar affects
//	resources.go       the pod's CPU and memory
//	liveness.go        --liveness-probe
//	command.go         the corrected command line in a refusal
//	helm.go            that command line and the namespace, for a user of Helm
//
// With --backfill it prints a Job instead:
//
//	backfill.go         the flags, and the worker's settings
//	backfillinherit.go  what the worker keeps of a sidecar in the input
//	backfillcheck.go    whether the pods are sure to stay out of production's group
//	backfillpod.go      turning the pod template into the Job's, with backfill.tmpl
package manifest
