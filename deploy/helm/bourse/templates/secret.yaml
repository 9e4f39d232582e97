{{- if and (include "bourse.enabled" .) (not .Values.secret.existing) }}
{{- $former := lookup "v1" "Secret" .Release.Namespace (include "bourse.name" .) }}
{{- if and .Release.IsUpgrade (not $former) }}
{{- fail "the generated Secret is not found, and a new one would split the cluster: set secret.existing, or use --dry-run=server" }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  {{- include "bourse.metadata" (list . "") | nindent 2 }}
  annotations:
    # The volumes outlive the release too, and the tokens of clients stay valid.
    helm.sh/resource-policy: keep
# `helm template` generates other values each time. Kubernetes then refuses them, and the cluster keeps its secret.
immutable: true
data:
  {{- if $former }}
  {{- toYaml $former.data | nindent 2 }}
  {{- else }}
  secret: {{ randAlphaNum 64 | b64enc }}
  login: {{ printf "admin:%s" (randAlphaNum 32) | b64enc }}
  {{- end }}
{{- end }}
