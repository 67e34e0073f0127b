name: Feature request
description: Suggest a feature or an improvement.
labels: [idea]
body:
  - type: textarea
    id: task
    attributes:
      label: What do you want to do?
      description: Describe the use case rather than the solution. If etcd or another library supports it, explain how.
    validations:
      required: true
  - type: textarea
    id: today
    attributes:
      label: How do you do it today?
  - type: checkboxes
    id: help
    attributes:
      label: Would you like to implement it?
      options:
        - label: Yes, and I have read docs/first-change.md.
