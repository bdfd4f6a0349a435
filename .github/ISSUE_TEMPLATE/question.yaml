name: Question or feature request
description: You need help with a setup, or want the sidecar to do something new.
body:
  - type: textarea
    id: goal
    attributes:
      label: What are you trying to do?
      description: Say what you have tried, and name your Kafka version or service and your client library.
    validations:
      required: true
  - type: textarea
    id: doctor
    attributes:
      label: Output of doctor
      description: |
        If your question is about a setup, run `offset-sidecar doctor` with the sidecar's settings. Its output names your
        hosts, so remove whatever must not be public.
      render: text
