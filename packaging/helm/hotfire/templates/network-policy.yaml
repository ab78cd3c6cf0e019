{{- if (.Values.networkPolicy).enabled }}
{{- $release := dict "matchLabels" (dict "app.kubernetes.io/name" "hotfire" "app.kubernetes.io/instance" .Release.Name) }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "hotfire.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "hotfire.labels" (dict "root" . "component" "network-policy") | nindent 4 }}
spec:
  podSelector: {{ toJson $release }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector: {{ toJson $release }}
    {{- range $peers, $ports := dict "clients" (list 9876 10909 10911 8081) "console" (list 8082) "metrics" (list 5556 5557) }}
    - ports:
        {{- range $ports }}
        - {port: {{ . }}, protocol: TCP}
        {{- end }}
      {{- with get $.Values.networkPolicy $peers }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- end }}
{{- end }}
