{{/* The rules between values, which values.schema.json could not explain. */}}
{{- define "bourse.checks" -}}
{{- $replicas := int .Values.replicas }}
{{- $voters := int .Values.voters }}
{{- if not (regexMatch "^[a-z]([a-z0-9-]{0,43}[a-z0-9])?$" (include "bourse.name" .)) }}
{{- fail "the release name must begin with a letter, and have at most 45 letters, digits and hyphens; or set nameOverride" }}
{{- end }}
{{- if not .Values.image.repository }}
{{- fail "no image is published: build deploy/Containerfile, push it, and set image.repository and image.tag" }}
{{- end }}
{{- if or (eq $replicas 2) (and (gt $replicas 1) (eq $voters 1)) }}
{{- fail "several pods need at least 3 replicas and 3 voters, or one failure would stop them all" }}
{{- end }}
{{- if and (gt $replicas 0) (gt $voters $replicas) }}
{{- fail (printf "voters is %d, but replicas is only %d; change both" $voters $replicas) }}
{{- end }}
{{- if and .Values.ui.expose (not .Values.ui.insecure) }}
{{- fail "ui.expose needs ui.insecure=true, since the login then crosses the pod network in plaintext" }}
{{- end }}
{{- with .Values.amqp }}
{{- if and .management (not .enabled) }}
{{- fail "amqp.management needs amqp.enabled" }}
{{- end }}
{{- if and .enabled (not .tlsSecret) (not .insecure) }}
{{- fail "amqp.enabled needs amqp.tlsSecret, or amqp.insecure=true to let passwords cross the network in plaintext" }}
{{- end }}
{{- if and .enabled (not $.Values.app.image) (not .loginsSecret) (not $.Values.definitionsSecret) }}
{{- fail "amqp.enabled needs amqp.loginsSecret or definitionsSecret for its users" }}
{{- end }}
{{- end }}
{{- if and (not .Values.app.image) (or .Values.app.command .Values.app.args .Values.app.ports) }}
{{- fail "app.command, app.args and app.ports need app.image; for bourse-node, set variables in env" }}
{{- end }}
{{- with .Values.serviceAccount }}
{{- if and (not (dig "create" true .)) (not .name) }}
{{- fail "serviceAccount.create=false needs serviceAccount.name, the account that the pods are to use" }}
{{- end }}
{{- if and (not (dig "create" true .)) $.Values.serviceAccountAnnotations }}
{{- fail "serviceAccountAnnotations needs serviceAccount.create; annotate an existing account yourself" }}
{{- end }}
{{- end }}
{{- with .Values.updateStrategy }}
{{- if and (eq (toString .type) "OnDelete") (.rollingUpdate | default dict).partition }}
{{- fail "updateStrategy.type=OnDelete has no partition; set updateStrategy.rollingUpdate.partition=0" }}
{{- end }}
{{- if ne (dig "maxUnavailable" 1 (.rollingUpdate | default dict) | toString) "1" }}
{{- fail "updateStrategy.rollingUpdate.maxUnavailable must be 1, since a queue with three replicas cannot spare two pods" }}
{{- end }}
{{- end }}
{{- $names := list "prepare" "undo" "restore" "node" }}
{{- range concat (.Values.initContainers | default list) (.Values.sidecars | default list) }}
{{- if has .name $names }}
{{- fail (printf "the pod already has a container named %s; rename it in initContainers or sidecars" .name) }}
{{- end }}
{{- $names = append $names .name }}
{{- end }}
{{- with .Values.restore }}
{{- if and .undo (eq (toString .undo) .id) }}
{{- fail "restore.undo and restore.id name the same restore; clear restore.id and restore.action to undo it" }}
{{- end }}
{{- if and .action (not .id) }}
{{- fail "restore.action needs a restore.id that was not used before, such as r1" }}
{{- end }}
{{- if and .action (ge (int .pod) $replicas) }}
{{- fail (printf "restore.pod is %d, but replicas is %d; set replicas to the size of the new cluster" (int .pod) $replicas) }}
{{- end }}
{{- if and (eq .action "import") (not .claim) }}
{{- fail "restore.action=import needs restore.claim, the volume of the single process" }}
{{- end }}
{{- if and (eq .action "restore") (not .claim) (not $.Values.backup.enabled) (not $.Values.backup.existingClaim) }}
{{- fail "restore.action=restore needs restore.claim, the volume with the backup" }}
{{- end }}
{{- if and (eq .action "recover") (has (toString .pod) (toStrings .survivors)) }}
{{- fail "restore.survivors lists the other pods, without restore.pod" }}
{{- end }}
{{- end }}
{{- end }}
