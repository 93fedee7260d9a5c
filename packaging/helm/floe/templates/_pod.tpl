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
{{- if eq (toString $remote.credentials) "web-identity" }}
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
