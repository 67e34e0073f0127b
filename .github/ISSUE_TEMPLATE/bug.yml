name: Bug report
description: The library or the server does not behave as documented.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: |
        **Do you need to recover data?** First read [Disaster recovery](../blob/HEAD/server/docs/disaster-recovery.md). Do not modify or delete any files.
        **Is this a security vulnerability?** Please report it [privately](../security/policy).
  - type: textarea
    id: happened
    attributes:
      label: What happened, and what did you expect?
    validations:
      required: true
  - type: textarea
    id: repeat
    attributes:
      label: Steps to reproduce
      description: The commands, or a short program. For a failed simulation, the command that it printed.
    validations:
      required: true
  - type: input
    id: version
    attributes:
      label: Version
      description: The output of `little-raft --version`, or the crate version. For a build from source, the commit hash.
    validations:
      required: true
  - type: dropdown
    id: part
    attributes:
      label: Component
      options: [The library, The server]
    validations:
      required: true
  - type: textarea
    id: log
    attributes:
      label: Log
      description: The log of each member leading up to the problem. Remove any private keys and addresses first.
      render: text
