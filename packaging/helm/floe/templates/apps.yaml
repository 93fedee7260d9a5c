{{- /* The app servers, for phones and browsers. They face the internet, so their pods get neither the nodes' key nor the signing key. */ -}}
{{- if and (.Values.apps).enabled (not (.Values.restore).enabled) }}
{{- include "floe.appsChecks" . }}
{{- $apps := .Values.apps }}
{{- $config := include "floe.appsConfig" . | trim }}
{{- $clusterHasTls := and .Values.tls.secretName (not (has (get .Values.settings "tls.client" | toString) (list "off" "false"))) }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "floe.appsMetadata" . | nindent 2 }}
data:
  apps.toml: |
    {{- $config | nindent 4 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "floe.appsMetadata" . | nindent 2 }}
spec:
  # Without nodes, no server would become ready.
  replicas: {{ eq (int .Values.replicas) 0 | ternary 0 ($apps.replicas | default 2) }}
  # The clients of one server reconnect before the next one stops.
  minReadySeconds: 10
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  selector:
    matchLabels:
      {{- include "floe.appsSelector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "floe.appsSelector" . | nindent 8 }}
      annotations:
        checksum/config: {{ sha256sum $config | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "floe.podSettings" . | nindent 6 }}
      topologySpreadConstraints:
        {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
        - topologyKey: {{ . }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "floe.appsSelector" $ | nindent 14 }}
        {{- end }}
      containers:
        - name: apps
          image: {{ printf "%s:%s" .Values.image.repository .Values.image.tag | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          terminationMessagePolicy: FallbackToLogsOnError
          command: [/usr/bin/floe, apps, serve]
          env:
            - {name: FLOE_APPS_CONFIG, value: /etc/floe/apps/apps.toml}
            - {name: FLOE_SERVER, value: "{{ include "floe.bootstrapHost" . }}:9192"}
            {{- if $clusterHasTls }}
            - {name: FLOE_CA, value: /etc/floe/ca/ca.crt}
            {{- end }}
            {{- with $apps.userSecretName }}
            - name: FLOE_USER
              valueFrom:
                secretKeyRef: {name: {{ quote . }}, key: username}
            - name: FLOE_PASSWORD
              valueFrom:
                secretKeyRef: {name: {{ quote . }}, key: password}
            {{- end }}
          ports:
            - {name: public, containerPort: 9792}
            - {name: private, containerPort: 9793}
          {{- range $probe, $path := dict "startupProbe" "/livez" "livenessProbe" "/livez" "readinessProbe" "/readyz" }}
          {{ $probe }}:
            httpGet: {path: {{ $path }}, port: private, scheme: HTTP}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: {{ eq $path "/livez" | ternary 12 3 }}
          {{- end }}
          {{- if semverCompare ">=1.30-0" .Capabilities.KubeVersion.Version }}
          # The server accepts requests until the load balancer has removed it.
          lifecycle:
            preStop:
              sleep: {seconds: 5}
          {{- end }}
          resources:
            {{- $apps.resources | default (fromYaml "{requests: {cpu: 500m}, limits: {memory: 512Mi}}") | toYaml | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            {{- range $volume, $isUsed := dict "apps" true "keys" $apps.keysSecretName "tls" $apps.tlsSecretName "ca" $clusterHasTls }}
            {{- if $isUsed }}
            - {name: {{ $volume }}, mountPath: /etc/floe/{{ $volume }}, readOnly: true}
            {{- end }}
            {{- end }}
      volumes:
        - name: apps
          configMap: {name: {{ include "floe.name" . }}-apps}
        {{- with $apps.keysSecretName }}
        - name: keys
          secret: {secretName: {{ quote . }}, items: [{key: keys.json, path: keys.json}]}
        {{- end }}
        {{- with $apps.tlsSecretName }}
        - name: tls
          secret: {secretName: {{ quote . }}, defaultMode: 288}
        {{- end }}
        {{- if $clusterHasTls }}
        - name: ca
          secret: {secretName: {{ quote .Values.tls.secretName }}, items: [{key: ca.crt, path: ca.crt}]}
        {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "floe.appsMetadata" . | nindent 2 }}
  {{- with ($apps.service).annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ ($apps.service).type | default "ClusterIP" }}
  selector:
    {{- include "floe.appsSelector" . | nindent 4 }}
  ports:
    - {name: public, port: {{ ($apps.service).port | default 9792 }}, targetPort: public}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "floe.appsMetadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "floe.appsSelector" . | nindent 6 }}
{{- if .Values.podMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "floe.appsMetadata" . | nindent 2 }}
    {{- with .Values.podMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "floe.appsSelector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: private
      interval: {{ .Values.podMonitor.interval | quote }}
{{- end }}
{{- end }}
