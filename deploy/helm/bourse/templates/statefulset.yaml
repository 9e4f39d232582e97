{{- if include "bourse.enabled" . }}
{{- include "bourse.checks" . }}
{{- $name := include "bourse.name" . }}
{{- $restore := .Values.restore }}
{{- $template := include "bourse.podTemplate" . }}
{{- include "bourse.checkRollout" (list . (sha256sum $template)) }}
{{- include "bourse.checkUndo" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "bourse.metadata" (list . "") | nindent 2 }}
  annotations:
    # It tells the next upgrade whether that restarts the pods.
    bourse/pod-template: {{ sha256sum $template | quote }}
  {{- if and $restore.undo .Values.replicas }}
    bourse/undone: {{ quote $restore.undo }}
  {{- end }}
  {{- if $restore.action }}
    # It tells the preStop hook that the missing pods are not scaled away.
    bourse/restoring: {{ quote $restore.id }}
  {{- end }}
spec:
  {{- if $restore.action }}
  # All pods would mount the source, and most volumes can be attached to only one machine.
  replicas: 1
  {{- if $restore.pod }}
  ordinals: {start: {{ $restore.pod }}}
  {{- end }}
  {{- else }}
  replicas: {{ .Values.replicas }}
  {{- end }}
  serviceName: {{ $name }}-nodes
  # No pod becomes ready alone.
  podManagementPolicy: Parallel
  minReadySeconds: {{ hasKey .Values "minReadySeconds" | ternary .Values.minReadySeconds 10 | int }}
  {{- $strategy := .Values.updateStrategy | default dict }}
  {{- if eq (toString $strategy.type) "OnDelete" }}
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  {{- else }}
  # Kubernetes refuses OnDelete while rollingUpdate exists, and server-side apply removes only what it has set. So the default is stated.
  updateStrategy: {{ mergeOverwrite (dict "rollingUpdate" (dict "partition" 0)) (deepCopy $strategy) | toJson }}
  {{- end }}
  selector:
    matchLabels: {{- include "bourse.selector" . | nindent 6 }}
  template:
    {{- $template }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ .Values.storage.size }}}}
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
{{- end }}

{{- define "bourse.podTemplate" }}
{{- $name := include "bourse.name" . }}
{{- $restore := .Values.restore }}
{{- $sources := include "bourse.sourceVolumes" . | fromYaml }}
    metadata:
      labels: {{- merge (include "bourse.selector" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      annotations:
        kubectl.kubernetes.io/default-container: node
        {{- if .Values.metrics.annotations }}
        prometheus.io/scrape: "true"
        prometheus.io/port: "{{ .Values.ports.probes }}"
        {{- end }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "bourse.pod" . | nindent 6 }}
      serviceAccountName: {{ include "bourse.serviceAccount" . | quote }}
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      {{- with include "bourse.affinity" . | fromYaml }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.zones.whenUnsatisfiable }}
          labelSelector:
            matchLabels: {{- include "bourse.selector" . | nindent 14 }}
      initContainers:
        {{- with .Values.initContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        - name: prepare
          image: {{ include "bourse.image" . | quote }}
          {{- include "bourse.container" . | nindent 10 }}
          command:
            - bourse-node
            - prepare-pod
            {{- if ne .Values.zones.source "none" }}
            - -zone=$(POD_ZONE)
            {{- end }}
            {{- if eq .Values.zones.source "auto" }}
            - -node=$(NODE_NAME)
            {{- end }}
            {{- if .Values.app.image }}
            - -copy
            {{- end }}
            - /bourse
          env:
            - {name: POD_ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
            - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: bourse, mountPath: /bourse}
        {{- if $restore.undo }}
        - name: undo
          image: {{ include "bourse.image" . | quote }}
          {{- include "bourse.container" . | nindent 10 }}
          command: [bourse-node, undo-restore, --, {{ quote $restore.undo }}]
          {{- include "bourse.node" . | nindent 10 }}
        {{- end }}
        {{- if $restore.action }}
        - name: restore
          image: {{ include "bourse.image" . | quote }}
          {{- include "bourse.container" . | nindent 10 }}
          command:
            - bourse-node
            - {{ $restore.action }}
            # `kubectl scale` could start more pods.
            - -only-on={{ $name }}-{{ $restore.pod }}
            {{- if eq $restore.action "recover" }}
            {{- if $restore.confirm }}
            - -yes
            {{- end }}
            - /data/bourse
            {{- range $volume, $_ := $sources }}
            - /{{ $volume }}/bourse
            {{- end }}
            {{- else }}
            - {{ printf "/source/%s" $restore.path | clean | quote }}
            {{- end }}
          {{- include "bourse.node" . | nindent 10 }}
            {{- range $volume, $_ := $sources }}
            {{- /* An import marks its source, so that the jobs cannot run twice. */}}
            - {name: {{ $volume }}, mountPath: /{{ $volume }}, readOnly: {{ ne $restore.action "import" }}}
            {{- end }}
        {{- end }}
      containers:
        - name: node
          image: {{ .Values.app.image | default (include "bourse.image" .) | quote }}
          {{- include "bourse.container" . | nindent 10 }}
          {{- if not .Values.app.image }}
          command: [bourse-node, serve]
          {{- end }}
          {{- with .Values.app.command }}
          command: {{ toJson . }}
          {{- end }}
          {{- with .Values.app.args }}
          args: {{ toJson . }}
          {{- end }}
          {{- include "bourse.node" . | nindent 10 }}
          ports:
            - {name: raft, containerPort: {{ .Values.ports.raft }}}
            - {name: clients, containerPort: {{ .Values.ports.clients }}}
            - {name: probes, containerPort: {{ .Values.ports.probes }}}
            {{- if .Values.ui.expose }}
            - {name: ui, containerPort: {{ .Values.ports.ui }}}
            {{- end }}
            {{- if .Values.amqp.enabled }}
            - {name: amqp, containerPort: {{ include "bourse.amqpPort" . }}}
            {{- end }}
            {{- if .Values.amqp.management }}
            - {name: management, containerPort: {{ include "bourse.managementPort" . }}}
            {{- end }}
            {{- with .Values.app.ports }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- include "bourse.probes" . | nindent 10 }}
          lifecycle:
            preStop:
              exec:
                command:
                  - {{ if .Values.app.image }}/bourse/{{ end }}bourse-node
                  - prestop
                  - -statefulset={{ $name }}
                  - -at=http://127.0.0.1:{{ .Values.ports.ui }}/admin
                  - -wait={{ sub .Values.terminationGracePeriodSeconds 60 }}s
        {{- with .Values.sidecars }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        - {name: bourse, emptyDir: {}}
        - {name: tmp, emptyDir: {}}
        {{- range $volume, $secret := include "bourse.secretVolumes" . | fromYaml }}
        - {name: {{ $volume }}, secret: {secretName: {{ quote $secret }}}}
        {{- end }}
        {{- range $volume, $claim := $sources }}
        - {name: {{ $volume }}, persistentVolumeClaim: {claimName: {{ quote $claim }}}}
        {{- end }}
        {{- with .Values.volumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
