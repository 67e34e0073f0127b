name: Something is missing
description: You want to do something, and can't.
labels: [idea]
body:
  - type: textarea
    id: task
    attributes:
      label: What do you want to do?
      description: The task, rather than the solution. If etcd or another library can do it, say how it is done there.
    validations:
      required: true
  - type: textarea
    id: today
    attributes:
      label: How do you do it today?
  - type: checkboxes
    id: help
    attributes:
      label: Do you want to build it?
      options:
        - label: Yes, and I have read docs/how-to/first-change.md.
