{{- /* A Pod that stays after the test, because "helm test --logs" reads neither Jobs nor deleted pods. */ -}}
apiVersion: v1
kind: Pod
metadata:
  {{- include "tailrace.metadata" (list . "-test") | nindent 2 }}
    app.kubernetes.io/component: test
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  {{- include "tailrace.pod" . | nindent 2 }}
  restartPolicy: Never
  activeDeadlineSeconds: 240
  containers:
    - name: test
      {{- include "tailrace.adminContainer" . | nindent 6 }}
      command:
        - sh
        - -ec
        - |
          {{- .Files.Get "scripts/test.sh" | trim | nindent 10 }}
        - test
        - {{ include "tailrace.clientUrl" . }}
        {{- include "tailrace.podUrls" (list . .Values.replicas) | splitList " " | toYaml | nindent 8 }}
      resources:
        requests: { cpu: 10m, memory: 64Mi }
        limits: { memory: 1Gi }
  {{- include "tailrace.adminVolumes" . | nindent 2 }}
