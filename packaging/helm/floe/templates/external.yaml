{{- $external := .Values.external }}
{{- if $external.enabled }}
{{- $isNodePort := eq $external.type "NodePort" }}
{{- range $ordinal := until (int .Values.replicas) }}
---
# Clients address a partition's leader, so each node has its own Service.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "floe.name" $ }}-{{ $ordinal }}-external
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "floe.labels" $ | nindent 4 }}
  {{- with $external.annotations }}
  annotations:
    {{- range $key, $value := . }}
    {{ quote $key }}: {{ replace "{ordinal}" (toString $ordinal) $value | quote }}
    {{- end }}
  {{- end }}
spec:
  type: {{ $external.type }}
  # A node still leads partitions while it waits for its turn to stop.
  publishNotReadyAddresses: true
  # Local preserves the client's address, but works only if the client reaches the pod's own Kubernetes node.
  externalTrafficPolicy: {{ and $isNodePort (ne $external.host "") | ternary "Cluster" "Local" }}
  {{- if and (not $isNodePort) $external.loadBalancerSourceRanges }}
  loadBalancerSourceRanges:
    {{- toYaml $external.loadBalancerSourceRanges | nindent 4 }}
  {{- end }}
  selector:
    {{- include "floe.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ include "floe.name" $ }}-{{ $ordinal }}
  ports:
    - name: kafka
      port: 9094
      targetPort: kafka-external
      {{- if $isNodePort }}
      nodePort: {{ add $external.kafkaNodePort $ordinal }}
      {{- end }}
    - name: client
      port: 9194
      targetPort: client-external
      {{- if $isNodePort }}
      nodePort: {{ add $external.clientNodePort $ordinal }}
      {{- end }}
{{- end }}
{{- end }}
