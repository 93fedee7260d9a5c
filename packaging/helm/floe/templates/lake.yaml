{{- /* The exporter, which keeps topics as Iceberg tables. The tables hold all its state, and a second pod would only repeat its work. */ -}}
{{- if and (.Values.lake).enabled (not (.Values.restore).enabled) }}
{{- include "floe.lakeChecks" . }}
{{- $lake := .Values.lake }}
{{- $config := include "floe.lakeConfig" . }}
{{- $secrets := include "floe.lakeSecrets" . | fromYaml }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "floe.lakeMetadata" . | nindent 2 }}
data:
  lake.toml: |
    {{- $config | nindent 4 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "floe.lakeMetadata" . | nindent 2 }}
spec:
  # Without nodes, the exporter would keep restarting.
  replicas: {{ eq (int .Values.replicas) 0 | ternary 0 1 }}
  # A rolling update would wait forever for a ReadWriteOnce volume, or while a table has stopped.
  strategy:
    type: Recreate
  selector:
    matchLabels:
      {{- include "floe.lakeSelector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "floe.lakeSelector" . | nindent 8 }}
      annotations:
        checksum/config: {{ sha256sum $config | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "floe.podSettings" . | nindent 6 }}
      {{- with $lake.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      containers:
        - name: lake
          image: {{ printf "%s:%s" .Values.image.repository .Values.image.tag | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          terminationMessagePolicy: FallbackToLogsOnError
          command:
            {{- include "floe.lakeCommand" . | nindent 12 }}
          env:
            - {name: FLOE_SERVER, value: "{{ include "floe.bootstrapHost" . }}:9192"}
            {{- if $secrets.ca }}
            - {name: FLOE_CA, value: /etc/floe/ca/ca.crt}
            {{- end }}
            {{- with $lake.userSecretName }}
            - name: FLOE_USER
              valueFrom:
                secretKeyRef: {name: {{ quote . }}, key: username}
            - name: FLOE_PASSWORD
              valueFrom:
                secretKeyRef: {name: {{ quote . }}, key: password}
            {{- end }}
          ports:
            - {name: http, containerPort: 9892}
          {{- range $probe, $path := dict "startupProbe" "/livez" "livenessProbe" "/livez" "readinessProbe" "/readyz" }}
          {{ $probe }}:
            httpGet: {path: {{ $path }}, port: http, scheme: HTTP}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: {{ eq $path "/livez" | ternary 12 3 }}
          {{- end }}
          resources:
            {{- include "floe.lakeResources" . | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - {name: lake, mountPath: /etc/floe/lake, readOnly: true}
            {{- if $lake.claimName }}
            - {name: tables, mountPath: {{ quote $lake.to }}}
            {{- end }}
            {{- range $volume, $_ := $secrets }}
            - {name: {{ $volume }}, mountPath: /etc/floe/{{ $volume }}, readOnly: true}
            {{- end }}
            {{- if and ($lake.remote).caSecretName (eq (toString ($lake.remote).credentials) "web-identity") }}
            # The exporter verifies AWS STS with the system's CAs, and not with remote.ca.
            - {name: remote-ca, mountPath: /etc/ssl/certs/ca-certificates.crt, subPath: ca.crt, readOnly: true}
            {{- end }}
            {{- with $lake.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: lake
          configMap: {name: {{ include "floe.name" . }}-lake}
        {{- with $lake.claimName }}
        - name: tables
          persistentVolumeClaim: {claimName: {{ quote . }}}
        {{- end }}
        {{- range $volume, $secret := $secrets }}
        - name: {{ $volume }}
          secret: {secretName: {{ quote $secret.name }}, defaultMode: 288, items: [{key: {{ $secret.key }}, path: {{ $secret.key }}}]}
        {{- end }}
        {{- with $lake.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- if .Values.podMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "floe.lakeMetadata" . | nindent 2 }}
    {{- with .Values.podMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "floe.lakeSelector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      interval: {{ .Values.podMonitor.interval | quote }}
{{- end }}
{{- end }}
