# Keeps the StatefulSet controller from stopping a seed while another seed of the same release is not ready. The
# controller retries, so the rolling update continues when that seed is back. See docs/operate/kubernetes.md.
#
# Apply this file once, for all releases and namespaces. It is not in the chart, because it needs Kubernetes 1.30 and
# the rights of a cluster administrator.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: coterie-restart-guard
spec:
  failurePolicy: Fail
  paramKind: {apiVersion: apps/v1, kind: StatefulSet}
  matchConstraints:
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [DELETE], resources: [pods]}
    objectSelector:
      matchLabels:
        app.kubernetes.io/name: coterie
        app.kubernetes.io/component: seed
  matchConditions:
    # Operators, kubelets and the deletion of a namespace are never held up. Node drains obey the disruption budget.
    - name: by-the-controller
      expression: request.userInfo.username == 'system:serviceaccount:kube-system:statefulset-controller'
    # The controller also deletes a pod that has ended, to create it again.
    - name: not-ended
      expression: "!(oldObject.status.?phase.orValue('') in ['Failed', 'Succeeded'])"
  variables:
    - name: isOwner
      expression: oldObject.metadata.ownerReferences.exists(owner, owner.uid == params.metadata.uid)
    - name: isScaledAway
      expression: int(oldObject.metadata.name.substring(size(params.metadata.name) + 1)) >= params.spec.replicas
    - name: isReady
      expression: oldObject.status.?conditions.orValue([]).exists(it, it.type == 'Ready' && it.status == 'True')
    - name: ready
      expression: params.status.?readyReplicas.orValue(0)
    # The status also counts the pods that are about to be scaled away.
    - name: seeds
      expression: "[params.spec.replicas, params.status.replicas].max()"
    - name: areOthersReady
      expression: "variables.ready - (variables.isReady ? 1 : 0) >= variables.seeds - 1"
  validations:
    # If no seed is ready, there is no quorum to lose.
    - expression: "!variables.isOwner || variables.isScaledAway || variables.areOthersReady || variables.ready == 0"
      message: another seed is not ready, so a restart of this one could end the quorum
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: coterie-restart-guard
spec:
  policyName: coterie-restart-guard
  validationActions: [Deny]
  # Without a namespace, this selects the StatefulSets in the namespace of the pod.
  paramRef:
    parameterNotFoundAction: Allow
    selector:
      matchLabels:
        app.kubernetes.io/name: coterie
        app.kubernetes.io/component: seed
