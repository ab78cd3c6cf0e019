{{/*
The update strategy of a StatefulSet. Takes `root` and `name`.

With parallel pod management, the controller replaces pods from the highest ordinal down, and ignores
the health of the lower ordinals. This template therefore fails if a ready pod would be stopped
while a lower pod is down. If only the highest pods are down, as after a bad upgrade, they are replaced
first, which is safe.

A manual update uses OnDelete, so that a deleted pod returns with the new specification.
*/}}
{{- define "hotfire.updateStrategy" -}}
{{- if (.root.Values.upgrade).manual -}}
{type: OnDelete, rollingUpdate: null}
{{- else }}
{{- $namespace := .root.Release.Namespace }}
{{- $down := "" }}
{{- range until (lookup "apps/v1" "StatefulSet" $namespace .name | dig "spec" "replicas" 0 | int) }}
{{- $name := printf "%s-%d" $.name . }}
{{- $pod := lookup "v1" "Pod" $namespace $name }}
{{- $isReady := false }}
{{- range dig "status" "conditions" list $pod }}
{{- if and (eq .type "Ready") (eq .status "True") }}{{ $isReady = not $pod.metadata.deletionTimestamp }}{{ end }}
{{- end }}
{{- if not $isReady }}
{{- $down = $name }}
{{- else if $down }}
{{- fail (printf "%s is not ready, and a rolling update would also stop %s; repair the pod first, or set upgrade.manual=true and delete the pods one at a time" $down $name) }}
{{- end }}
{{- end -}}
{type: RollingUpdate, rollingUpdate: {partition: 0}}
{{- end }}
{{- end }}
