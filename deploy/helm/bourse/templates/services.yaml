{{- if include "bourse.enabled" . }}
# The nodes find each other through this name, and Prometheus finds them too.
apiVersion: v1
kind: Service
metadata:
  {{- include "bourse.metadata" (list . "-nodes") | nindent 2 }}
    app.kubernetes.io/component: node
spec:
  clusterIP: None
  # Readiness needs a majority, so the name must resolve before that.
  publishNotReadyAddresses: true
  selector: {{- include "bourse.selector" . | nindent 4 }}
  ports:
    - {name: raft, port: {{ .Values.ports.raft }}, targetPort: raft}
    - {name: probes, port: {{ .Values.ports.probes }}, targetPort: probes}
---
# Clients connect here.
apiVersion: v1
kind: Service
metadata:
  {{- include "bourse.metadata" (list . "") | nindent 2 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "bourse.selector" . | nindent 4 }}
  ports:
    - {name: clients, port: {{ .Values.ports.clients }}, targetPort: clients}
    {{- if .Values.ui.expose }}
    - {name: ui, port: {{ .Values.ports.ui }}, targetPort: ui}
    {{- end }}
    {{- if .Values.amqp.enabled }}
    - {name: amqp, port: {{ include "bourse.amqpPort" . }}, targetPort: amqp}
    {{- end }}
    {{- if .Values.amqp.management }}
    - {name: management, port: {{ include "bourse.managementPort" . }}, targetPort: management}
    {{- end }}
    {{- range .Values.app.ports }}
    - {name: {{ .name }}, port: {{ .containerPort }}, targetPort: {{ .name }}, protocol: {{ .protocol | default "TCP" }}}
    {{- end }}
{{- end }}
