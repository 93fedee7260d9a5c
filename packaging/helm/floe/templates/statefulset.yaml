{{- include "floe.checks" . -}}
{{- $scheme := eq (get .Values.settings "tls.http" | toString) "required" | ternary "HTTPS" "HTTP" -}}
{{- $remote := .Values.remote | default dict -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "floe.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "floe.labels" . | nindent 4 }}
spec:
  replicas: {{ int .Values.replicas }}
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
            - {name: data, mountPath: /var/lib/floe}
            {{- if .Values.tls.secretName }}
            - {name: tls, mountPath: /etc/floe/tls, readOnly: true}
            {{- end }}
            {{- if .Values.access.firstUserSecretName }}
            - {name: first-user, mountPath: /etc/floe/first-user, readOnly: true}
            {{- end }}
            {{- if $remote.keySecretName }}
            - {name: remote-keys, mountPath: /etc/floe/remote-keys, readOnly: true}
            {{- end }}
            {{- if $remote.caSecretName }}
            - {name: remote-ca, mountPath: /etc/floe/remote-ca, readOnly: true}
            {{- end }}
            {{- if eq (toString $remote.credentials) "web-identity" }}
            # A node verifies AWS STS with the system's CAs, and not with remote.ca.
            - {name: remote-ca, mountPath: /etc/ssl/certs/ca-certificates.crt, subPath: ca.crt, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      {{- if or .Values.tls.secretName .Values.access.firstUserSecretName $remote.keySecretName $remote.caSecretName .Values.extraVolumes }}
      # The mode 288 is 0440.
      volumes:
        {{- with .Values.tls.secretName }}
        - name: tls
          secret: {secretName: {{ quote . }}, defaultMode: 288}
        {{- end }}
        {{- with .Values.access.firstUserSecretName }}
        - name: first-user
          secret: {secretName: {{ quote . }}, defaultMode: 288}
        {{- end }}
        {{- with $remote.keySecretName }}
        - name: remote-keys
          secret: {secretName: {{ quote . }}, defaultMode: 288}
        {{- end }}
        {{- with $remote.caSecretName }}
        - name: remote-ca
          secret: {secretName: {{ quote . }}, defaultMode: 288}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
