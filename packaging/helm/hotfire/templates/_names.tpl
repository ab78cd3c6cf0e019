{{/* Names, labels and addresses. */}}

{{/* The prefix of all resource names. */}}
{{- define "hotfire.name" -}}
{{- ternary .Release.Name (printf "%s-hotfire" .Release.Name) (contains "hotfire" .Release.Name) -}}
{{- end }}

{{/* The labels that select the pods of one workload. Takes `root` and `component`, and `group` for a broker. */}}
{{- define "hotfire.selector" -}}
app.kubernetes.io/name: hotfire
app.kubernetes.io/instance: {{ .root.Release.Name | quote }}
app.kubernetes.io/component: {{ .component }}
{{- with .group }}
hotfire/broker-name: {{ . | quote }}
{{- end }}
{{- end }}

{{/* The labels of a resource. Takes the arguments of hotfire.selector. */}}
{{- define "hotfire.labels" -}}
{{ include "hotfire.selector" . }}
app.kubernetes.io/version: {{ .root.Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .root.Release.Service }}
{{- end }}

{{/* The DNS domain of the release's Services. */}}
{{- define "hotfire.domain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The addresses of all name servers, separated by semicolons. */}}
{{- define "hotfire.namesrvAddr" -}}
{{- $name := printf "%s-namesrv" (include "hotfire.name" .) }}
{{- $addresses := list }}
{{- range until (int .Values.namesrv.replicas) }}
{{- $addresses = append $addresses (printf "%s-%d.%s-pods.%s:9876" $name . $name (include "hotfire.domain" $)) }}
{{- end }}
{{- join ";" $addresses }}
{{- end }}

{{- define "hotfire.clusterSecretName" -}}
{{ .Values.clusterSecret.existingSecret | default (printf "%s-cluster-secret" (include "hotfire.name" .)) }}
{{- end }}

{{/* The configured external address of a pod, or an empty string. Takes `root` and `pod`. */}}
{{- define "hotfire.externalHost" -}}
{{- $external := .root.Values.external }}
{{- if hasKey $external.addresses .pod }}
{{- get $external.addresses .pod }}
{{- else if $external.domain }}
{{- printf "%s.%s" .pod $external.domain }}
{{- end }}
{{- end }}

{{/* The pods' service account, or an empty string for the namespace's default. */}}
{{- define "hotfire.serviceAccountName" -}}
{{- with .Values.serviceAccount }}
{{- if .name }}{{ .name }}{{ else if .create }}{{ include "hotfire.name" $ }}{{ end }}
{{- end }}
{{- end }}
