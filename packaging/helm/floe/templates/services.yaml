{{- /* Without this Service, the stop hooks know that the whole cluster is stopping, and do not wait for their turns. */ -}}
{{- if gt (int .Values.replicas) 0 }}
# Gives each pod its DNS name. Nodes must find each other before they are ready, and while they wait for their turn to stop.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "floe.name" . }}-headless
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "floe.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "floe.selector" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: client, port: 9192, targetPort: client}
    - {name: peer, port: 9292, targetPort: peer}
    - {name: http, port: 9392, targetPort: http}
    {{- if include "floe.hasRegistry" . }}
    - {name: schemas, port: 8081, targetPort: schemas}
    {{- end }}
{{- end }}
---
# The bootstrap address of clients inside Kubernetes, and the web console. It lists the ready pods, including those with a full disk.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "floe.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "floe.labels" . | nindent 4 }}
spec:
  selector:
    {{- include "floe.selector" . | nindent 4 }}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: client, port: 9192, targetPort: client}
    - {name: http, port: 9392, targetPort: http}
    {{- if include "floe.hasRegistry" . }}
    # The target is a name, so that during a rolling restart only the pods that have the port receive requests.
    - {name: schemas, port: 8081, targetPort: schemas}
    {{- end }}
