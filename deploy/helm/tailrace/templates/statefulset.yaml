{{- include "tailrace.check" . -}}
{{- $name := include "tailrace.name" . -}}
{{- $readsNodeLabel := eq .Values.zone.source "nodeLabel" -}}
{{- $restores := and .Values.restore.from (not .Values.maintenance) -}}
{{- $archive := .Values.archive | default dict -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "tailrace.metadata" (list . "") | nindent 2 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-peers
  # A node is ready only once it knows a leader. With OrderedReady, the first pod would wait for pods that are never created.
  podManagementPolicy: Parallel
  updateStrategy: { type: RollingUpdate }
  persistentVolumeClaimRetentionPolicy: { whenDeleted: Retain, whenScaled: Retain }
  selector:
    matchLabels:
      {{- include "tailrace.nodeLabels" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge (include "tailrace.nodeLabels" . | fromYaml) (.Values.podLabels | default dict) | toYaml | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "tailrace.pod" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      # The period includes the preStop hook.
      terminationGracePeriodSeconds: {{ add .Values.shutdown.drainSeconds .Values.shutdown.graceSeconds 5 }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      topologySpreadConstraints:
        {{- range $key, $rule := dict "topology.kubernetes.io/zone" .Values.spread.zones "kubernetes.io/hostname" .Values.spread.hosts }}
        - topologyKey: {{ $key }}
          maxSkew: 1
          whenUnsatisfiable: {{ ternary "DoNotSchedule" "ScheduleAnyway" (eq $rule "required") }}
          {{- if eq $rule "required" }}
          # Otherwise a tainted machine, on which the pods can't run, would count as empty and block the scheduling.
          nodeTaintsPolicy: Honor
          {{- end }}
          labelSelector:
            matchLabels:
              {{- include "tailrace.nodeLabels" $ | nindent 14 }}
        {{- end }}
      {{- if or $readsNodeLabel $restores }}
      initContainers:
        {{- if $readsNodeLabel }}
        - name: zone
          image: {{ quote .Values.zone.lookupImage }}
          {{- include "tailrace.containerSecurity" . | nindent 10 }}
          command:
            - sh
            - -ec
            - |
              {{- .Files.Get "scripts/zone.sh" | trim | nindent 14 }}
          env:
            - { name: NODE_NAME, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
          resources:
            requests: { cpu: 10m, memory: 32Mi }
            limits: { memory: 64Mi }
          volumeMounts:
            - { name: zone, mountPath: /zone }
            - { name: kubernetes-api, mountPath: /kubernetes-api, readOnly: true }
        {{- end }}
        {{- if $restores }}
        - name: restore
          {{- include "tailrace.container" . | nindent 10 }}
          command:
            - sh
            - -ec
            - |
              {{- .Files.Get "scripts/restore.sh" | trim | nindent 14 }}
          {{- with .Values.restore.extraArgs | default list | compact }}
          # The shell takes its first argument as the script's name.
          args: {{ prepend . "restore" | toJson }}
          {{- end }}
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: FIRST_POD, value: {{ $name }}-0 }
            - { name: CLUSTER_URL, value: {{ include "tailrace.clientUrl" . | quote }} }
            - { name: RESTORE_FROM, value: {{ quote .Values.restore.from }} }
            - { name: RESTORE_BACKUP, value: {{ .Values.restore.backup | default "" | quote }} }
            {{- include "tailrace.extraCaVariable" . | nindent 12 }}
          {{- with .Values.restore.credentialsSecretName }}
          envFrom:
            # Optional, so that a node with data still starts after the secret was deleted.
            - secretRef: { name: {{ quote . }}, optional: true }
          {{- end }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: certs, mountPath: /certs, readOnly: true }
            {{- include "tailrace.extraCaMount" . | nindent 12 }}
        {{- end }}
      {{- end }}
      containers:
        - name: tailrace
          {{- include "tailrace.container" . | nindent 10 }}
          {{- if .Values.maintenance }}
          {{- include "tailrace.idleCommand" . | nindent 10 }}
          {{- else }}
          command:
            - sh
            - -ec
            - |
              {{- .Files.Get "scripts/serve.sh" | trim | nindent 14 }}
          {{- end }}
          env:
            - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
            - { name: TAILRACE_NODE_ID, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            {{- if eq .Values.zone.source "podLabel" }}
            # Empty if the pod has no such label. An empty variable counts as not set.
            - name: TAILRACE_REGION
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
            {{- end }}
            - { name: TAILRACE_DATA, value: /data }
            - { name: TAILRACE_SEEDS, value: {{ include "tailrace.peersHost" . | quote }} }
            - { name: TAILRACE_ADVERTISE_API, value: "https://$(TAILRACE_NODE_ID).{{ include "tailrace.peersHost" . }}:8400" }
            # For commands in "kubectl exec", such as doctor. The node itself gets its peer address as a flag.
            - { name: TAILRACE_PEER_LISTEN, value: "$(TAILRACE_NODE_ID):8401" }
            - { name: TAILRACE_SERVER, value: "$(TAILRACE_ADVERTISE_API)" }
            - { name: TAILRACE_CA, value: /certs/ca.crt }
            {{- if not .Values.restore.from }}
            # Bootstrap needs all nodes, so that two subsets can't form two clusters. After a restore, nodes only join.
            - { name: TAILRACE_BOOTSTRAP_EXPECT, value: {{ quote .Values.replicas }} }
            {{- end }}
            - { name: TAILRACE_VOTERS_WANTED, value: {{ quote .Values.replicas }} }
            - { name: TAILRACE_SHUTDOWN_GRACE, value: {{ .Values.shutdown.graceSeconds }}s }
            - { name: TAILRACE_TLS_CERT, value: /certs/server.crt }
            - { name: TAILRACE_TLS_KEY, value: /certs/server.key }
            - { name: TAILRACE_CLIENT_CA, value: /certs/ca.crt }
            - { name: TAILRACE_PEER_CERT, value: /certs/peer.crt }
            - { name: TAILRACE_PEER_KEY, value: /certs/peer.key }
            - { name: TAILRACE_PEER_CA, value: /certs/ca.crt }
            {{- include "tailrace.extraCaVariable" . | nindent 12 }}
            {{- if (.Values.push).secretName }}
            - { name: TAILRACE_PUSH_KEY, value: /push/push.key }
            - { name: TAILRACE_PUSH_ALLOW, value: {{ .Values.push.allow | default list | compact | join "," | quote }} }
            {{- end }}
            {{- if or $archive.location $archive.claimName }}
            - { name: TAILRACE_ARCHIVE, value: {{ $archive.location | default "/archive" | quote }} }
            {{- end }}
            {{- with $archive.endpoint }}
            - { name: AWS_ENDPOINT_URL_S3, value: {{ quote . }} }
            {{- end }}
            {{- with $archive.region }}
            - { name: AWS_REGION, value: {{ quote . }} }
            {{- end }}
            {{- range $flag, $value := .Values.settings }}
            - name: TAILRACE_{{ $flag | replace "-" "_" | upper }}
              {{- /* Helm reads numbers as floats, and would write 1.048576e+06. It reads on and off as booleans. */}}
              value: {{ if kindIs "float64" $value }}{{ int64 $value | quote }}{{ else if kindIs "bool" $value }}{{ ternary "on" "off" $value | quote }}{{ else }}{{ quote $value }}{{ end }}
            {{- end }}
            {{- with without (.Values.extraEnv | default list) "" }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with $archive.credentialsSecretName }}
          envFrom:
            - secretRef: { name: {{ quote . }} }
          {{- end }}
          {{- /* In maintenance a pod is ready, so that its rollout ends. Services skip it, because it lacks their named ports. */}}
          {{- if not .Values.maintenance }}
          ports:
            - { name: api, containerPort: 8400 }
            - { name: peer, containerPort: 8401 }
          startupProbe:
            httpGet: { path: /healthz, port: api, scheme: HTTPS }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 150
          # Never /readyz: restarts don't help a cluster that has no leader.
          livenessProbe:
            httpGet: { path: /healthz, port: api, scheme: HTTPS }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # The probe must keep passing during preStop. Deletion already takes the pod out of Services, and kube-proxy
          # gives a deleted pod the connections that a load balancer still sends only while it is ready.
          readinessProbe:
            httpGet: { path: "/readyz?exclude=stopping", port: api, scheme: HTTPS }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          lifecycle:
            # The node, process 1, hands its leadership over, and serves until Services have dropped the pod.
            # A signal needs no credential, so the access policy can't block it.
            preStop:
              exec:
                command: [sh, -c, "kill -USR2 1; sleep {{ .Values.shutdown.drainSeconds }}"]
          {{- end }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: certs, mountPath: /certs, readOnly: true }
            {{- if $readsNodeLabel }}
            - { name: zone, mountPath: /zone, readOnly: true }
            {{- end }}
            {{- include "tailrace.extraCaMount" . | nindent 12 }}
            {{- if (.Values.push).secretName }}
            - { name: push, mountPath: /push, readOnly: true }
            {{- end }}
            {{- if $archive.claimName }}
            - { name: archive, mountPath: /archive }
            {{- end }}
            {{- with without (.Values.extraVolumeMounts | default list) "" }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        # Only the listed keys are mounted: a secret made from a whole folder also has the CA's private key.
        - name: certs
          projected:
            defaultMode: 288 # 0440
            sources:
              {{- include "tailrace.caSource" . | nindent 14 }}
              {{- if .Values.tls.certManager.enabled }}
              - secret:
                  name: {{ $name }}-server
                  items:
                    - { key: tls.crt, path: server.crt }
                    - { key: tls.key, path: server.key }
              - secret:
                  name: {{ $name }}-peer
                  items:
                    {{- include "tailrace.caItem" . | nindent 20 }}
                    - { key: tls.crt, path: peer.crt }
                    - { key: tls.key, path: peer.key }
              {{- else }}
              - secret:
                  name: {{ include "tailrace.peerSecret" . | quote }}
                  items:
                    {{- include "tailrace.caItem" . | nindent 20 }}
                    {{- range list "server.crt" "server.key" "peer.crt" "peer.key" }}
                    - { key: {{ . }}, path: {{ . }} }
                    {{- end }}
              {{- end }}
        {{- if $readsNodeLabel }}
        - name: zone
          emptyDir: { sizeLimit: 8Mi }
        # Only the init container gets a token.
        - name: kubernetes-api
          projected:
            sources:
              - serviceAccountToken: { path: token, expirationSeconds: 600 }
              - configMap:
                  name: kube-root-ca.crt
                  items:
                    - { key: ca.crt, path: ca.crt }
        {{- end }}
        {{- include "tailrace.extraCaVolume" . | nindent 8 }}
        {{- if (.Values.push).secretName }}
        - name: push
          secret:
            secretName: {{ quote .Values.push.secretName }}
            defaultMode: 288 # 0440
            items:
              - { key: {{ .Values.push.key | default "push.key" | quote }}, path: push.key }
        {{- end }}
        {{- with $archive.claimName }}
        - name: archive
          persistentVolumeClaim: { claimName: {{ quote . }} }
        {{- end }}
        {{- with without (.Values.extraVolumes | default list) "" }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        labels:
          {{- include "tailrace.nodeLabels" . | nindent 10 }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ .Values.storage.size }} }
