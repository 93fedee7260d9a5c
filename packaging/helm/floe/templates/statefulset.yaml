{{- include "floe.checks" . -}}
{{- $scheme := eq (get .Values.settings "tls.http" | toString) "required" | ternary "HTTPS" "HTTP" -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "floe.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "floe.labels" . | nindent 4 }}
spec:
  replicas: {{ if (.Values.restore).enabled }}0{{ else }}{{ int .Values.replicas }}{{ end }}
  serviceName: {{ include "floe.name" . }}-headless
  # No node becomes ready before the other seed nodes run.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  selector:
    matchLabels:
      {{- include "floe.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "floe.selector" . | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "floe.podSettings" . | nindent 6 }}
      {{- with include "floe.serviceAccountName" . }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      # The stop hook uses up part of this period. The rest is for transferring leaderships.
      terminationGracePeriodSeconds: {{ add .Values.stopTimeoutSeconds 60 }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.spread.hosts "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "floe.selector" . | nindent 18 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "floe.selector" . | nindent 20 }}
          {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ eq .Values.spread.zones "required" | ternary "DoNotSchedule" "ScheduleAnyway" }}
          labelSelector:
            matchLabels:
              {{- include "floe.selector" . | nindent 14 }}
      containers:
        - name: floe
          image: {{ printf "%s:%s" .Values.image.repository .Values.image.tag | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [/usr/bin/floe, serve]
          env:
            {{- include "floe.env" . | nindent 12 }}
            # The stop hook waits only while this name exists. It is no flag, because the hook of an older image would fail at once.
            - name: FLOE_PRESTOP_WHILE_RESOLVES
              value: {{ include "floe.domain" . }}.
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: client, containerPort: 9192}
            - {name: peer, containerPort: 9292}
            - {name: http, containerPort: 9392}
            {{- if include "floe.hasRegistry" . }}
            - {name: schemas, containerPort: 8081}
            {{- end }}
            {{- if .Values.external.enabled }}
            - {name: kafka-external, containerPort: 9094}
            - {name: client-external, containerPort: 9194}
            {{- end }}
          # Crash recovery may take up to 30 minutes before the liveness probe applies.
          startupProbe:
            httpGet: {path: /livez, port: http, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 900
            terminationGracePeriodSeconds: 15
          livenessProbe:
            httpGet: {path: /livez, port: http, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            # A frozen process ignores SIGTERM, so the pod's long grace period would only delay its restart.
            terminationGracePeriodSeconds: 15
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          lifecycle:
            preStop:
              exec:
                command: [/usr/bin/floe, node, prestop, --local, /var/lib/floe, --wait, {{ int .Values.stopTimeoutSeconds }}s]
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            {{- include "floe.volumeMounts" . | nindent 12 }}
      {{- with include "floe.volumes" . | trim }}
      volumes:
        {{- nindent 8 . }}
      {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        {{- include "floe.claim" . | nindent 8 }}
