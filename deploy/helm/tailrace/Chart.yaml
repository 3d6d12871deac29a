apiVersion: v2
name: tailrace
description: A durable replicated log
type: application
# Both are the version in package.json.
version: 0.2.0-dev
appVersion: 0.2.0-dev
# The oldest version whose schemas the chart is tested against.
kubeVersion: ">=1.30.0-0"
