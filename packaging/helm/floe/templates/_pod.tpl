{{/* The parts of a pod's specification that the nodes and the Jobs share. */}}
{{- define "floe.podSettings" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{/* The pod of a Job that only contacts the nodes. The caller appends the command. */}}
{{- define "floe.clientPod" -}}
metadata:
  # These labels differ from the nodes', so that no Service, disruption budget or affinity selects this pod.
  labels:
    app.kubernetes.io/name: floe-init
    app.kubernetes.io/instance: {{ .Release.Name | quote }}
  {{- with .Values.podAnnotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  restartPolicy: OnFailure
  {{- include "floe.podSettings" . | nindent 2 }}
  containers:
    - name: init
      image: {{ printf "%s:%s" .Values.image.repository .Values.image.tag | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      terminationMessagePolicy: FallbackToLogsOnError
      resources:
        requests: {cpu: 50m, memory: 64Mi}
        limits: {memory: 256Mi}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
{{- end -}}

{{- define "floe.volumeMounts" -}}
{{- $remote := .Values.remote | default dict -}}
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
{{- if and $remote.caSecretName (eq (toString $remote.credentials) "web-identity") }}
# A node verifies AWS STS with the system's CAs, and not with remote.ca.
- {name: remote-ca, mountPath: /etc/ssl/certs/ca-certificates.crt, subPath: ca.crt, readOnly: true}
{{- end }}
{{- with .Values.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* The volumes of a node, except for its data. The mode 288 is 0440. */}}
{{- define "floe.volumes" -}}
{{- $remote := .Values.remote | default dict -}}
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
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- define "floe.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .Values.storage.className }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests:
    storage: {{ .Values.storage.size }}
{{- end -}}
