{{- /*
Lets `helm upgrade` correct a failed installation. A rolling update cannot, because it waits for its first pod to become ready, which
needs the other seeds. And a Job cannot be changed.

These empty hooks have the names of the StatefulSet and the Job. Helm therefore deletes both before the upgrade, which then creates them
again. The volume claims remain.
*/ -}}
{{- include "floe.inspect" . -}}
{{- if .Release.floe.hasFailed }}
{{- include "floe.correctionChecks" . }}
{{- $hook := dict "helm.sh/hook" "pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded,hook-failed" }}
{{- /* If the StatefulSet was deleted with --cascade=orphan, this hook would adopt and stop its pods. */}}
{{- if .Release.floe.nodes }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "floe.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  annotations:
    {{- toYaml $hook | nindent 4 }}
spec:
  replicas: 0
  serviceName: {{ include "floe.name" . }}-headless
  selector:
    matchLabels:
      {{- include "floe.selector" . | nindent 6 }}
  template:
    {{- $pod := include "floe.clientPod" . | fromYaml }}
    metadata:
      labels:
        {{- include "floe.selector" . | nindent 8 }}
    spec:
      {{- omit $pod.spec "restartPolicy" | toYaml | nindent 6 }}
{{- end }}
{{- if .Release.floe.job }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "floe.name" . }}-init
  namespace: {{ .Release.Namespace | quote }}
  annotations:
    {{- toYaml $hook | nindent 4 }}
spec:
  completions: 0
  template:
    {{- include "floe.clientPod" . | nindent 4 }}
{{- end }}
{{- end }}
