{{- define "mainspring.bindPod" -}}
metadata:
  labels: { app.kubernetes.io/instance: {{ .Release.Name }}, app.kubernetes.io/component: bind }
spec:
  {{- include "mainspring.jobDefaults" . | nindent 2 }}
  containers:
    - name: bind
      {{- include "mainspring.image" . | nindent 6 }}
      command: [test, -w, /backup]
      resources:
        requests: { cpu: 10m, memory: 32Mi }
        limits: { memory: 64Mi }
      volumeMounts: [{ name: backup, mountPath: /backup }]
  volumes: [{ name: backup, persistentVolumeClaim: { claimName: {{ include "mainspring.fullname" . }}-backup } }]
{{- end }}

{{- $export := include "mainspring.export" . | fromJson }}
{{- if $export.enabled }}
{{- $claim := $export.existingClaim | default (printf "%s-backup" (include "mainspring.fullname" .)) }}
{{- if not $export.existingClaim }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  {{- include "mainspring.metadata" (list . "-backup") | nindent 2 }}
  annotations: { helm.sh/resource-policy: keep }
spec:
  accessModes: [ReadWriteOnce]
  {{- with $export.storageClassName }}
  storageClassName: {{ . }}
  {{- end }}
  resources: { requests: { storage: {{ $export.size }} } }
{{- if ne (dig "status" "phase" "" (lookup "v1" "PersistentVolumeClaim" .Release.Namespace $claim)) "Bound" }}
{{- $pod := include "mainspring.bindPod" . }}
---
# Most storage classes bind a claim when a pod first uses it, and `helm --wait` waits for that. A Job cannot change, hence the checksum.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "mainspring.metadata" (list . (printf "-bind-%s" (sha256sum $pod | trunc 8))) | nindent 2 }}
spec:
  template:
    {{- $pod | nindent 4 }}
{{- end }}
{{- end }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "mainspring.metadata" (list . "-backup") | nindent 2 }}
spec:
  schedule: {{ $export.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      template:
        metadata:
          labels:
            app.kubernetes.io/instance: {{ .Release.Name }}
            app.kubernetes.io/component: backup
            {{- if $export.azureBlobUrl }}
            azure.workload.identity/use: "true"
            {{- end }}
        spec:
          # A pod that hangs would keep later exports from starting. A deadline of the Job would delete the pod, and so hide the failure.
          activeDeadlineSeconds: 43200
          {{- if $export.azureBlobUrl }}
          serviceAccountName: {{ include "mainspring.fullname" . }}
          {{- end }}
          {{- include "mainspring.jobDefaults" . | nindent 10 }}
          containers:
            - name: backup
              {{- include "mainspring.image" . | nindent 14 }}
              command:
                - sh
                - -ec
                - |
                  {{- include "mainspring.apiClientSetUp" (list . (include "mainspring.headless" .)) | nindent 18 }}
                  exec mainspring-backup $url /backup {{ int $export.keep }}
              env:
                {{- include "mainspring.apiClientEnv" . | nindent 16 }}
                {{- with $export.azureBlobUrl }}
                - { name: AZURE_BLOB_URL, value: {{ quote . }} }
                {{- end }}
              resources:
                requests: { cpu: 50m, memory: 64Mi }
                limits: { memory: 128Mi }
              volumeMounts:
                - { name: backup, mountPath: /backup }
                - { name: server, mountPath: /server }
                - { name: tmp, mountPath: /tmp }
          volumes:
            - name: backup
              persistentVolumeClaim: { claimName: {{ $claim }} }
            {{- include "mainspring.apiClientVolumes" . | nindent 12 }}
{{- end }}
