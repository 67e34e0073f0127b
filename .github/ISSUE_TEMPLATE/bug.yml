name: Something is wrong
description: The library or the server doesn't do what the pages say.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: |
        **Do you have to rescue data?** First read [When something is wrong](../blob/HEAD/docs/reference/errors.md). Change nothing, and delete nothing.
        **Can somebody misuse it?** Then please report it [privately](../security/policy).
  - type: textarea
    id: happened
    attributes:
      label: What happened, and what did you expect?
    validations:
      required: true
  - type: textarea
    id: repeat
    attributes:
      label: How can we repeat it?
      description: The commands, or a short program. For a failed simulation, the command that it has printed.
    validations:
      required: true
  - type: input
    id: version
    attributes:
      label: Version
      description: What `little-raft --version` prints, or the version of the crate. For a build of your own, the commit.
    validations:
      required: true
  - type: dropdown
    id: part
    attributes:
      label: What do you use?
      options: [The server, The library, A program in apps/]
    validations:
      required: true
  - type: textarea
    id: log
    attributes:
      label: Log
      description: The last lines of each member, from before it went wrong. Look through them for keys and addresses that are private.
      render: text
