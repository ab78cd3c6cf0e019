{{- if and .Values.console.enabled (.Values.console.ingress).enabled }}
{{- $name := printf "%s-console" (include "hotfire.name" .) }}
{{- $ingress := .Values.console.ingress }}
{{- $host := required "set console.ingress.host" $ingress.host }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "hotfire.labels" (dict "root" . "component" "console") | nindent 4 }}
  {{- with $ingress.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ . | quote }}
  {{- end }}
  {{- with $ingress.tlsSecret }}
  tls:
    - {hosts: [{{ $host | quote }}], secretName: {{ . | quote }}}
  {{- end }}
  rules:
    - host: {{ $host | quote }}
      http:
        paths:
          - path: {{ $ingress.path | default "/" | quote }}
            pathType: {{ $ingress.pathType | default "Prefix" }}
            backend:
              service: {name: {{ $name }}, port: {name: http}}
{{- end }}
