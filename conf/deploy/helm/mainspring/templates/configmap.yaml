apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "mainspring.metadata" (list . "") | nindent 2 }}
data:
  emqx.conf: |
    {{- include "mainspring.config" . | nindent 4 }}
  # Only a node with an empty volume needs it, so scaling restarts no pod.
  bootstrap.conf: |
    cluster.bootstrap_expect = {{ max 1 (ternary .Values.autoscaling.minReplicas .Values.replicaCount .Values.autoscaling.enabled) }}
