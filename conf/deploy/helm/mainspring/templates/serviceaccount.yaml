apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "mainspring.metadata" (list . "") | nindent 2 }}
  annotations: {{ toJson .Values.serviceAccount.annotations }}
{{- if .Values.zones.enabled }}
{{- $role := printf "%s-%s-read-nodes" .Release.Namespace (include "mainspring.fullname" .) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $role }}
rules:
  - { apiGroups: [""], resources: [nodes], verbs: [get] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $role }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $role }} }
subjects:
  - { kind: ServiceAccount, name: {{ include "mainspring.fullname" . }}, namespace: {{ .Release.Namespace }} }
{{- end }}
