apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "floe.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "floe.labels" . | nindent 4 }}
spec:
  # A partition with three replicas tolerates one failure, however many nodes the cluster has.
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "floe.selector" . | nindent 6 }}
