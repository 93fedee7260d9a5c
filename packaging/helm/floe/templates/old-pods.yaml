{{- /*
Delays an installation until the nodes of an uninstalled release have stopped, because `helm uninstall` does not wait for them.
Otherwise the new Service would make their stop hooks wait for a turn, and new nodes with empty volumes would join their cluster.
An upgrade waits too if the installation failed before it created the StatefulSet.
*/ -}}
{{- include "floe.inspect" . -}}
{{- $createsNodes := or .Release.IsInstall (not .Release.floe.nodes) -}}
{{- with and $createsNodes .Values.waitForOldPods (include "floe.oldPodAddresses" . | trim) }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "floe.name" $ }}-old-pods
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "floe.labels" $ | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
spec:
  backoffLimit: 0
  template:
    {{- include "floe.clientPod" $ | nindent 4 }}
          command:
            - /usr/bin/floe
            - node
            - stopped
            - --wait=1h
            {{- nindent 12 . }}
{{- end }}
