{{- if include "bourse.enabled" . }}
# Five voters could spare two pods, but a queue with three replicas cannot.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "bourse.metadata" (list . "") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "bourse.selector" . | nindent 6 }}
{{- end }}
