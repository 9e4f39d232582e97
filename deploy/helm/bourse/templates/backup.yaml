{{- if and (include "bourse.enabled" .) .Values.backup.enabled }}
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "bourse.metadata" (list . "-backup") | nindent 2 }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  suspend: {{ or (not (empty .Values.restore.action)) (eq (int .Values.replicas) 0) }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      # A backup that hangs would hold up all later ones.
      activeDeadlineSeconds: {{ int .Values.backup.timeoutSeconds }}
      template:
        metadata:
          labels:
            {{- include "bourse.labels" . | nindent 12 }}
            app.kubernetes.io/component: backup
        spec:
          {{- include "bourse.pod" . | nindent 10 }}
          restartPolicy: Never
          {{- with (.Values.serviceAccount | default dict).name }}
          serviceAccountName: {{ quote . }}
          {{- end }}
          automountServiceAccountToken: false
          {{- with (.Values.affinity | default dict).nodeAffinity }}
          affinity:
            nodeAffinity: {{- toYaml . | nindent 14 }}
          {{- end }}
          containers:
            - name: backup
              image: {{ include "bourse.image" . | quote }}
              {{- include "bourse.container" . | nindent 14 }}
              command:
                - bourse-node
                - backup
                - -at={{ include "bourse.name" . }}.{{ .Release.Namespace }}.svc:{{ .Values.ports.clients }}
                - -keep={{ .Values.backup.keep }}
                - /backups
              env:
                {{- range (include "bourse.node" . | fromYaml).env }}
                {{- if eq .name "BOURSE_SECRET" }}
                - {{ toJson . }}
                {{- end }}
                {{- end }}
              {{- $requests := dict "cpu" "100m" "memory" "128Mi" }}
              resources: {{- .Values.backup.resources | default (dict "requests" $requests) | toYaml | nindent 16 }}
              volumeMounts:
                - {name: backups, mountPath: /backups}
          volumes:
            - {name: backups, persistentVolumeClaim: {claimName: {{ include "bourse.backupClaim" . | quote }}}}
{{- if not .Values.backup.existingClaim }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  {{- include "bourse.metadata" (list . "-backups") | nindent 2 }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: {{ .Values.backup.size }}}}
  {{- with .Values.backup.className }}
  storageClassName: {{ quote . }}
  {{- end }}
{{- end }}
{{- end }}
