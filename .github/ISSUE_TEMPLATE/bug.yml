name: Bug report
description: Raylog fails, or behaves differently from its manual or from Apache Kafka.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: This report is public, so remove credentials and private names. For a vulnerability, follow SECURITY.md instead.
  - type: textarea
    id: problem
    attributes:
      label: What happened?
      description: Give the steps to reproduce it, the error message, and what you expected.
    validations:
      required: true
  - type: input
    id: version
    attributes:
      label: Version
      description: The output of `raylog --version`.
    validations:
      required: true
  - type: textarea
    id: doctor
    attributes:
      label: Health check
      description: The output of `raylog doctor --bootstrap-server HOST:9092`. If Raylog does not start, paste its output instead.
      render: text
    validations:
      required: true
  - type: textarea
    id: environment
    attributes:
      label: Environment
      description: The platform, object store and WAL class, and your Kafka client with its version and settings.
