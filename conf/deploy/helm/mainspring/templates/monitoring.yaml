{{- if .Values.metrics.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  {{- include "mainspring.metadata" (list . "") | nindent 2 }}
    {{- with .Values.metrics.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      {{- include "mainspring.selector" . | nindent 6 }}
      app.kubernetes.io/component: headless
  endpoints:
    {{- range list "stats" "auth" "data_integration" }}
    - port: dashboard
      path: /api/v5/prometheus/{{ . }}
      interval: {{ $.Values.metrics.serviceMonitor.interval }}
      scheme: {{ include "mainspring.apiScheme" $ }}
      relabelings:
        - { targetLabel: job, replacement: mainspring }    # the alert rules select this job
        - { targetLabel: metrics_path, replacement: {{ . }} }
      {{- if eq $.Values.profile "secure" }}
      tlsConfig:
        serverName: {{ include "mainspring.apiName" $ }}
        ca: { secret: { name: {{ include "mainspring.serverSecret" $ }}, key: {{ include "mainspring.serverCaKey" $ }} } }
      {{- end }}
    {{- end }}
{{- end }}
{{- if .Values.metrics.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "mainspring.metadata" (list . "") | nindent 2 }}
    {{- with .Values.metrics.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- .Files.Get "files/alerts.yml" | required "files/alerts.yml is missing from this copy of the chart" | nindent 2 }}
{{- if (include "mainspring.export" . | fromJson).enabled }}
{{- $job := printf "{namespace=%q, cronjob=\"%s-backup\"}" .Release.Namespace (include "mainspring.fullname" .) }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "mainspring.metadata" (list . "-backup") | nindent 2 }}
    {{- with .Values.metrics.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  groups:
    - name: mainspring-backup
      rules:
        - alert: MainspringBackupFailed    # the series are those of kube-state-metrics
          expr: >-
            kube_cronjob_status_last_schedule_time{{ $job }} unless
            kube_cronjob_status_last_successful_time{{ $job }} >= kube_cronjob_status_last_schedule_time{{ $job }}
          for: 1h
          labels: { severity: warning }
          annotations:
            summary: the last scheduled export of {{ include "mainspring.fullname" . }} has not succeeded
            action: read the log of the newest export Job, and check that its claim has room
{{- end }}
{{- end }}
{{- if .Values.metrics.grafanaDashboard.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "mainspring.metadata" (list . "-grafana") | nindent 2 }}
    grafana_dashboard: "1"
data:
  mainspring.json: {{ .Files.Get "files/dashboard.json" | required "files/dashboard.json is missing from this copy of the chart" | toJson }}
{{- end }}
