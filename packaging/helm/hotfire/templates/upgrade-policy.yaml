{{- if (.Values.upgrade).admissionPolicy }}
{{- /* Unlike the check in hotfire.updateStrategy, the policy applies to every step of every rolling update. */}}
{{- $policy := printf "%s.%s" (include "hotfire.name" .) .Release.Namespace }}
{{- $labels := include "hotfire.labels" (dict "root" . "component" "upgrade") }}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $policy }}
  labels: {{- $labels | nindent 4 }}
spec:
  paramKind: {apiVersion: apps/v1, kind: StatefulSet}
  matchConstraints:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: {{ .Release.Namespace | quote }}}
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [DELETE]}
  matchConditions:
    - name: deleted-by-the-controller
      expression: >-
        request.userInfo.username in
        ['system:serviceaccount:kube-system:statefulset-controller', 'system:kube-controller-manager']
    - name: pod-is-ready
      expression: oldObject.status.?conditions.orValue([]).exists(it, it.type == 'Ready' && it.status == 'True')
  validations:
    - expression: params.status.?availableReplicas.orValue(0) >= params.spec.replicas
      message: the rolling update waits until all replicas are available
{{- $workloads := dict "namesrv" (dict "root" . "component" "namesrv") }}
{{- range .Values.broker.groups }}
{{- $_ := set $workloads . (dict "root" $ "component" "broker" "group" .) }}
{{- end }}
{{- range $name, $scope := $workloads }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}.{{ $policy }}
  labels: {{- $labels | nindent 4 }}
spec:
  policyName: {{ $policy }}
  validationActions: [Deny]
  paramRef:
    name: {{ include "hotfire.name" $ }}-{{ $name }}
    namespace: {{ $.Release.Namespace | quote }}
    parameterNotFoundAction: Allow
  matchResources:
    objectSelector:
      matchLabels: {{- include "hotfire.selector" $scope | nindent 8 }}
{{- end }}
{{- end }}
