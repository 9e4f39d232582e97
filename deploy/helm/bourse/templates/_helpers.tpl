{{/*
`helm upgrade --reuse-values` does not read the values.yaml of the new chart. So every value that an earlier chart lacked may be missing,
and the templates repeat its default.
*/}}

{{- define "bourse.enabled" -}}
{{ if ne (toString .Values.enabled) "false" }}true{{ end }}
{{- end }}

{{- define "bourse.name" -}}
{{ .Values.nameOverride | default .Release.Name }}
{{- end }}

{{- define "bourse.secretName" -}}
{{ .Values.secret.existing | default (include "bourse.name" .) }}
{{- end }}

{{- define "bourse.serviceAccount" -}}
{{ (.Values.serviceAccount | default dict).name | default (include "bourse.name" .) }}
{{- end }}

{{- define "bourse.backupClaim" -}}
{{ .Values.backup.existingClaim | default (printf "%s-backups" (include "bourse.name" .)) }}
{{- end }}

{{- define "bourse.managementPort" -}}
{{ if .Values.amqp.tlsSecret }}15671{{ else }}15672{{ end }}
{{- end }}

{{- define "bourse.amqpPort" -}}
{{ if .Values.amqp.tlsSecret }}5671{{ else }}5672{{ end }}
{{- end }}

{{/* The labels of all objects. They have no version, so that a new chart alone restarts no pod. */}}
{{- define "bourse.labels" -}}
app.kubernetes.io/name: bourse
app.kubernetes.io/instance: {{ include "bourse.name" . | quote }}
{{- end }}

{{/* The component keeps the pods of backups out of the Services and the disruption budget. */}}
{{- define "bourse.selector" -}}
{{ include "bourse.labels" . }}
app.kubernetes.io/component: node
{{- end }}

{{/* The metadata of an object. The argument is a list of the root context and a suffix for the name. */}}
{{- define "bourse.metadata" -}}
{{- $root := first . -}}
name: {{ printf "%s%s" (include "bourse.name" $root) (last .) | quote }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "bourse.labels" $root | nindent 2 }}
{{- end }}

{{- define "bourse.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{/* What all containers have in common. */}}
{{- define "bourse.container" -}}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext: {{- toYaml .Values.securityContext | nindent 2 }}
{{- end }}

{{/* What all pods have in common. */}}
{{- define "bourse.pod" -}}
enableServiceLinks: false
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- range $key, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ $key }}: {{- toYaml $value | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}
