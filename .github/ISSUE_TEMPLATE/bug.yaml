name: Bug report
description: Something fails, or does not work as the manual says.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: |
        Report a vulnerability privately, with "Report a vulnerability" on the Security tab.
        The output of these commands names your hosts, groups and topics. Remove whatever must not be public.
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
      description: Include the commands that you ran, and the steps that reproduce the problem.
    validations:
      required: true
  - type: textarea
    id: doctor
    attributes:
      label: Output of doctor
      description: |
        Run `offset-sidecar doctor --group GROUP` with the sidecar's settings. On Kubernetes, run
        `kubectl exec POD -c offset-sidecar -- /offset-sidecar doctor --group GROUP`. If you run no sidecar, say so.
      render: text
    validations:
      required: true
  - type: textarea
    id: versions
    attributes:
      label: Versions
      description: The output of `offset-sidecar version`, your Kafka version or service, and your client library with its version.
    validations:
      required: true
  - type: textarea
    id: explain
    attributes:
      label: Output of groups explain
      description: If the problem is with one group, run `offset-sidecar groups explain GROUP -v`.
      render: text
  - type: textarea
    id: logs
    attributes:
      label: Logs
      description: The sidecar's log and the client's, from around the time of the problem.
      render: text
