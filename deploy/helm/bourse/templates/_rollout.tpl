{{/* The checks against the running pods. They pass if Helm does not read the cluster, as in `helm template`. */}}

{{/*
With the policy Parallel, Kubernetes replaces the pods from the highest ordinal down, and looks only at those that it has replaced. So it
deletes a ready pod although one with a lower ordinal is down, and the preStop hook can only delay that. A pod that is down above all ready
ones is harmless, since it is replaced first. So the upgrade that corrects a bad image passes.

The argument is a list of the root context and the checksum of the new pod template.
*/}}
{{- define "bourse.checkRollout" -}}
{{- $checksum := last . }}
{{- with $root := first . }}
{{- $name := include "bourse.name" . }}
{{- $strategy := .Values.updateStrategy | default dict }}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | default dict }}
{{- $restoring := or .Values.restore.action (dig "metadata" "annotations" "bourse/restoring" "" $live) }}
{{- if and $live (not $restoring) (ne (toString $strategy.type) "OnDelete") }}
{{- $changed := ne $checksum (dig "metadata" "annotations" "bourse/pod-template" "" $live) }}
{{- $partition := dig "partition" 0 ($strategy.rollingUpdate | default dict) | int }}
{{- $heldBelow := dig "spec" "updateStrategy" "rollingUpdate" "partition" 0 $live | int }}
{{- if eq (dig "spec" "updateStrategy" "type" "" $live) "OnDelete" }}
{{- $heldBelow = int $live.spec.replicas }}
{{- end }}
{{- $down := "" }}
{{- range $ordinal := until (min .Values.replicas $live.spec.replicas | int) }}
{{- $podName := printf "%s-%d" $name $ordinal }}
{{- $pod := lookup "v1" "Pod" $root.Release.Namespace $podName | default dict }}
{{- $ready := false }}
{{- range dig "status" "conditions" list $pod }}
{{- $ready = or $ready (and (eq .type "Ready") (eq .status "True") (not $pod.metadata.deletionTimestamp)) }}
{{- end }}
{{- $outdated := ne (dig "metadata" "labels" "controller-revision-hash" "" $pod) (dig "status" "updateRevision" "" $live) }}
{{- $replaced := and (ge $ordinal $partition) (or $changed (and $outdated (lt $ordinal $heldBelow))) }}
{{- if not $ready }}
{{- $down = $podName }}
{{- else if and $down $replaced }}
{{- $cause := printf "the pod %s is not ready, and this upgrade would also stop %s, which can take the majority" $down $podName }}
{{- $remedy := printf "If it needs this upgrade, add --set updateStrategy.type=OnDelete, and delete the pod %s" $down }}
{{- fail (printf "%s. Wait until it is ready. %s; once it is ready, set the type RollingUpdate" $cause $remedy) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{/* A rolling update cannot undo a restore: the first pod with the old data would yield to the others, and never become ready. */}}
{{- define "bourse.checkUndo" -}}
{{- $name := include "bourse.name" . }}
{{- if and .Values.restore.undo .Values.replicas }}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | default dict }}
{{- if ne .Values.restore.undo (dig "metadata" "annotations" "bourse/undone" "" $live) }}
{{- range until (int .Values.replicas) }}
{{- if lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $name .) }}
{{- fail (printf "restore.undo needs all pods stopped, and %s-%d exists: set replicas=0 first, and wait until they are gone" $name .) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
