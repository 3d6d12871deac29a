apiVersion: v2
name: tailrace
description: A durable replicated log
type: application
# Both must equal the version in package.json.
version: 0.5.0
appVersion: 0.5.0
# The oldest Kubernetes version that the chart is validated against.
kubeVersion: ">=1.30.0-0"
