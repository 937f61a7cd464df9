{{- if .Values.backup.enabled }}
{{- if not .Values.backup.existingClaim }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  {{- include "mainspring.metadata" (list . "-backup") | nindent 2 }}
  annotations: { helm.sh/resource-policy: keep }
spec:
  accessModes: [ReadWriteOnce]
  {{- with .Values.backup.storageClassName }}
  storageClassName: {{ . }}
  {{- end }}
  resources: { requests: { storage: {{ .Values.backup.size }} } }
{{- end }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "mainspring.metadata" (list . "-backup") | nindent 2 }}
spec:
  schedule: {{ .Values.backup.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      template:
        metadata:
          labels: { app.kubernetes.io/instance: {{ .Release.Name }}, app.kubernetes.io/component: backup }
        spec:
          {{- include "mainspring.podDefaults" . | nindent 10 }}
          restartPolicy: Never
          containers:
            - name: backup
              {{- include "mainspring.image" . | nindent 14 }}
              command:
                - mainspring-backup
                - {{ include "mainspring.apiScheme" . }}://{{ include "mainspring.headless" . }}:{{ include "mainspring.apiPort" . }}
                - /backup
                - {{ .Values.backup.keep | quote }}
              env:
                - name: API_KEY
                  valueFrom: { secretKeyRef: { name: {{ include "mainspring.adminSecret" . }}, key: backup-api-key } }
                - { name: CURL_CA_BUNDLE, value: /server/ca.crt }
              resources:
                requests: { cpu: 50m, memory: 64Mi }
                limits: { memory: 128Mi }
              volumeMounts:
                - { name: backup, mountPath: /backup }
                - { name: server, mountPath: /server }
          volumes:
            - name: backup
              persistentVolumeClaim:
                claimName: {{ .Values.backup.existingClaim | default (printf "%s-backup" (include "mainspring.fullname" .)) }}
            - name: server
              secret: { secretName: {{ include "mainspring.serverSecret" . }}, items: [{ key: ca.crt, path: ca.crt }] }
{{- end }}
