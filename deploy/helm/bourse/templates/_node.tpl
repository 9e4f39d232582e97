{{/* The environment and the volumes of a node. A restore gets the same, since it prepares that node's directory. */}}
{{- define "bourse.node" -}}
{{- $own := list }}
{{- range .Values.env }}
{{- $own = append $own .name }}
{{- end -}}
env:
  {{- /* Server-side apply refuses a name that is listed twice. */}}
  {{- range (include "bourse.variables" (list . $own) | fromYaml).env }}
  {{- if not (has .name $own) }}
  - {{ toJson . }}
  {{- end }}
  {{- end }}
  {{- with .Values.env }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- with .Values.envFrom }}
envFrom: {{- toYaml . | nindent 2 }}
{{- end }}
resources: {{- toYaml .Values.resources | nindent 2 }}
volumeMounts:
  - {name: data, mountPath: /data}
  - {name: bourse, mountPath: /bourse, readOnly: true}
  - {name: tmp, mountPath: /tmp}
  {{- range $volume, $_ := include "bourse.secretVolumes" . | fromYaml }}
  - {name: {{ $volume }}, mountPath: /secrets/{{ $volume }}, readOnly: true}
  {{- end }}
  {{- with .Values.volumeMounts }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end }}

{{/* The variables that the chart sets. The argument is a list of the root context and the names in the value env. */}}
{{- define "bourse.variables" -}}
{{- /* An application may define POD_IP as it likes, without changing the address of the node. */}}
{{- $ip := has "POD_IP" (last .) | ternary "NODE_POD_IP" "POD_IP" }}
{{- with first . }}
{{- $secret := include "bourse.secretName" . | quote }}
env:
  - {name: BOURSE_DIR, value: /data/bourse}
  - {name: BOURSE_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
  - {name: {{ $ip }}, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
  {{- /* IPv6 needs the brackets, and IPv4 allows them. */}}
  - {name: BOURSE_ADVERTISE, value: "[$({{ $ip }})]:{{ .Values.ports.raft }}"}
  - {name: BOURSE_RAFT_LISTEN, value: ":{{ .Values.ports.raft }}"}
  - {name: BOURSE_JOIN, value: "{{ include "bourse.name" . }}-nodes.{{ .Release.Namespace }}.svc:{{ .Values.ports.raft }}"}
  - {name: BOURSE_EXPECT, value: "{{ .Values.voters }}"}
  - {name: BOURSE_LISTEN, value: ":{{ .Values.ports.clients }}"}
  - {name: BOURSE_PROBES, value: ":{{ .Values.ports.probes }}"}
  {{- if .Values.ui.expose }}
  - {name: BOURSE_HTTP, value: ":{{ .Values.ports.ui }}"}
  {{- if .Values.ui.insecure }}
  - {name: BOURSE_INSECURE_HTTP, value: "true"}
  {{- end }}
  {{- else }}
  - {name: BOURSE_HTTP, value: "127.0.0.1:{{ .Values.ports.ui }}"}
  {{- end }}
  - {name: BOURSE_SECRET, valueFrom: {secretKeyRef: {name: {{ $secret }}, key: secret}}}
  - {name: BOURSE_PREVIOUS_SECRET, valueFrom: {secretKeyRef: {name: {{ $secret }}, key: previous-secret, optional: true}}}
  - {name: BOURSE_LOGIN, valueFrom: {secretKeyRef: {name: {{ $secret }}, key: login}}}
  {{- if ne .Values.zones.source "none" }}
  - {name: BOURSE_ZONE_FILE, value: /bourse/zone}
  {{- end }}
  {{- if .Values.holdFeatures }}
  - {name: BOURSE_HOLD_FEATURES, value: "true"}
  {{- end }}
  {{- with .Values.restore.id }}
  - {name: BOURSE_RESTORE_ID, value: {{ quote . }}}
  {{- end }}
  {{- if .Values.amqp.management }}
  - {name: BOURSE_MANAGEMENT, value: ":{{ include "bourse.managementPort" . }}"}
  {{- if .Values.amqp.tlsSecret }}
  - {name: BOURSE_MANAGEMENT_CERT, value: /secrets/amqp-tls/tls.crt}
  - {name: BOURSE_MANAGEMENT_KEY, value: /secrets/amqp-tls/tls.key}
  {{- else if .Values.amqp.insecure }}
  - {name: BOURSE_INSECURE_MANAGEMENT, value: "true"}
  {{- end }}
  {{- end }}
  {{- if .Values.amqp.enabled }}
  - {name: BOURSE_AMQP, value: ":{{ include "bourse.amqpPort" . }}"}
  {{- if .Values.amqp.tlsSecret }}
  - {name: BOURSE_AMQP_CERT, value: /secrets/amqp-tls/tls.crt}
  - {name: BOURSE_AMQP_KEY, value: /secrets/amqp-tls/tls.key}
  {{- else if .Values.amqp.insecure }}
  - {name: BOURSE_INSECURE_AMQP, value: "true"}
  {{- end }}
  {{- if .Values.amqp.loginsSecret }}
  - {name: BOURSE_AMQP_LOGINS_FILE, value: /secrets/amqp-logins/logins}
  {{- end }}
  {{- end }}
  {{- if .Values.definitionsSecret }}
  - {name: BOURSE_DEFINITIONS, value: /secrets/definitions/definitions.json}
  {{- end }}
{{- end }}
{{- end }}

{{/* The probes of a node, with the fields of the values in place of the chart's. */}}
{{- define "bourse.probes" -}}
{{- range $name, $probe := include "bourse.defaultProbes" . | fromYaml }}
{{- $own := get $.Values $name | default dict }}
{{- if or $own.exec $own.tcpSocket $own.grpc }}
{{- $probe = omit $probe "httpGet" }}
{{- end }}
{{ $name }}: {{ mergeOverwrite $probe $own | toJson }}
{{- end }}
{{- end }}

{{- define "bourse.defaultProbes" -}}
# An application may answer only when it has opened its directory.
startupProbe:
  httpGet: {path: /health/live, port: probes}
  periodSeconds: 2
  timeoutSeconds: 5
  failureThreshold: 900
livenessProbe:
  httpGet: {path: /health/live, port: probes}
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
  terminationGracePeriodSeconds: 60
readinessProbe:
  httpGet: {path: /health/ready, port: probes}
  periodSeconds: 2
  timeoutSeconds: 5
  failureThreshold: 2
{{- end }}

{{/* The value affinity, and the term of onePodPerHost. */}}
{{- define "bourse.affinity" -}}
{{- $affinity := .Values.affinity | default dict | deepCopy }}
{{- if .Values.onePodPerHost }}
{{- $key := "requiredDuringSchedulingIgnoredDuringExecution" }}
{{- $apart := $affinity.podAntiAffinity | default dict }}
{{- $nodes := dict "matchLabels" (include "bourse.selector" . | fromYaml) }}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $nodes }}
{{- $_ := set $apart $key (append (get $apart $key | default list) $term) }}
{{- $_ := set $affinity "podAntiAffinity" $apart }}
{{- end }}
{{- toYaml $affinity }}
{{- end }}

{{/* The Secrets that are mounted, by the name of their volume. A node reloads these files when they change. */}}
{{- define "bourse.secretVolumes" -}}
{{- with .Values.amqp.tlsSecret }}
amqp-tls: {{ quote . }}
{{- end }}
{{- with .Values.amqp.loginsSecret }}
amqp-logins: {{ quote . }}
{{- end }}
{{- with .Values.definitionsSecret }}
definitions: {{ quote . }}
{{- end }}
{{- end }}

{{/* The claims that restore.action reads, by the name of their volume. */}}
{{- define "bourse.sourceVolumes" -}}
{{- if eq .Values.restore.action "recover" }}
{{- range .Values.restore.survivors }}
survivor-{{ . }}: data-{{ include "bourse.name" $ }}-{{ . }}
{{- end }}
{{- else if .Values.restore.action }}
source: {{ .Values.restore.claim | default (include "bourse.backupClaim" .) | quote }}
{{- end }}
{{- end }}
