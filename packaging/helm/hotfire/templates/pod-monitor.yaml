{{- if .Values.podMonitor.enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "hotfire.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  {{- $labels := include "hotfire.labels" (dict "root" . "component" "metrics") | fromYaml }}
  labels: {{- toYaml (merge $labels .Values.podMonitor.labels) | nindent 4 }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: hotfire
      app.kubernetes.io/instance: {{ .Release.Name | quote }}
  podMetricsEndpoints:
    - port: metrics
    {{- if .Values.console.enabled }}
    # The console exports the findings of the cluster check.
    - port: http
    {{- end }}
{{- end }}
