{{- if include "bourse.enabled" . }}
{{- if .Values.metrics.serviceMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "bourse.metadata" (list . "") | nindent 2 }}
    {{- with .Values.metrics.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels: {{- include "bourse.selector" . | nindent 6 }}
  endpoints:
    - {port: probes, path: /metrics}
{{- end }}
{{- with .Values.metrics.rules }}
{{- if not (fromYaml .).groups }}
{{- fail "metrics.rules must be the text of a file with alert rules: use --set-file, and not --set" }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "bourse.metadata" (list $ "") | nindent 2 }}
    {{- with $.Values.metrics.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec: {{- fromYaml . | toYaml | nindent 2 }}
{{- end }}
{{- end }}
