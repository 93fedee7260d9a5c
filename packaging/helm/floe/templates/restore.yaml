{{- /*
Runs `floe restore` on the volume of the first node. Once it has succeeded, `helm upgrade` deletes the Job and starts the nodes.

Invariants:
- No node runs and no cluster is created while `restore.enabled` is set.
- The restore is no part of a node's pod, so a node that loses its volume later never returns to the backup.
*/ -}}
{{- $restore := .Values.restore | default dict -}}
{{- if $restore.enabled }}
{{- $firstPod := printf "%s-0" (include "floe.name" .) }}
# The StatefulSet finds this claim by its name.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ $firstPod }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "floe.selector" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  {{- include "floe.claim" . | nindent 2 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "floe.name" . }}-restore
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "floe.labels" . | nindent 4 }}
spec:
  # Another attempt needs an empty volume.
  backoffLimit: 0
  template:
    metadata:
      labels:
        app.kubernetes.io/name: floe-restore
        app.kubernetes.io/instance: {{ .Release.Name | quote }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      restartPolicy: Never
      # The node's id and addresses derive from this name.
      hostname: {{ $firstPod }}
      {{- include "floe.podSettings" . | nindent 6 }}
      {{- with include "floe.serviceAccountName" . }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      containers:
        - name: restore
          image: {{ printf "%s:%s" .Values.image.repository .Values.image.tag | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command:
            - /usr/bin/floe
            - restore
            {{- with $restore.cluster }}
            - --cluster={{ . }}
            {{- end }}
            {{- with $restore.at }}
            - {{ printf "--at=%s" . | quote }}
            {{- end }}
            {{- if $restore.dryRun }}
            - --dry-run
            {{- end }}
            {{- if $restore.acceptLoss }}
            - --accept-loss
            {{- end }}
            {{- if $restore.noVerify }}
            - --no-verify
            {{- end }}
          env:
            {{- include "floe.env" . | nindent 12 }}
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
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data-{{ $firstPod }}}
        {{- include "floe.volumes" . | trim | nindent 8 }}
{{- end }}
