apiVersion: v1
kind: Namespace
metadata:
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kube-flask/platform: kube-flask/kube-flask
    kustomize.toolkit.fluxcd.io/prune: disabled
  labels:
    app.kubernetes.io/component: kube-flask
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: kube-flask
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: kube-flask
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: kube-flask
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: kube-flask
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: kube-flask-postgres-nodes
spec:
  failurePolicy: Fail
  matchConditions:
    - expression: oldObject.metadata.?labels[?'app.kubernetes.io/version'].orValue('').matches('^(0[.]([0-9]|1[0-5])[.].*)?$') && !object.metadata.?labels[?'app.kubernetes.io/version'].orValue('').matches('^(0[.]([0-9]|1[0-6])[.].*)?$')
      name: skips
  matchConstraints:
    objectSelector:
      matchLabels:
        app.kubernetes.io/part-of: kube-flask
    resourceRules:
      - apiGroups:
          - apps
        apiVersions:
          - v1
        operations:
          - UPDATE
        resourceNames:
          - postgres
          - postgres-reader
        resources:
          - statefulsets
        scope: "*"
      - apiGroups:
          - ""
        apiVersions:
          - v1
        operations:
          - UPDATE
        resourceNames:
          - ha
        resources:
          - configmaps
        scope: "*"
      - apiGroups:
          - apps
        apiVersions:
          - v1
        operations:
          - UPDATE
        resourceNames:
          - pgpool
        resources:
          - deployments
        scope: "*"
  paramKind:
    apiVersion: v1
    kind: Pod
  validations:
    - expression: "request.kind.kind == 'ConfigMap' ? params == null : dyn(oldObject).?status.?replicas.orValue(0) == 0"
      messageExpression: "'pods of a release before 0.16.0 are running: upgrade to 0.16.0 first, or stop them; see docs/how-to/upgrade.md#skip-releases'"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: kube-flask
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: kube-flask
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: kube-flask-postgres-nodes
spec:
  matchResources:
    namespaceSelector:
      matchLabels:
        kubernetes.io/metadata.name: kube-flask
  paramRef:
    namespace: kube-flask
    parameterNotFoundAction: Allow
    selector:
      matchLabels:
        app.kubernetes.io/name: postgres
        app.kubernetes.io/part-of: kube-flask
  policyName: kube-flask-postgres-nodes
  validationActions:
    - Deny
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: kube-flask
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: kube-flask
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: kube-flask-postgres-shrink
spec:
  failurePolicy: Fail
  matchConditions:
    - expression: has(oldObject.metadata.labels) && 'kube-flask/nodes' in oldObject.metadata.labels && oldObject.metadata.labels['kube-flask/nodes'] != '1' && object.metadata.?labels[?'kube-flask/nodes'].orValue('') == '1'
      name: shrinks
  matchConstraints:
    objectSelector:
      matchExpressions:
        - key: kube-flask/nodes
          operator: Exists
      matchLabels:
        app.kubernetes.io/part-of: kube-flask
    resourceRules:
      - apiGroups:
          - apps
        apiVersions:
          - v1
        operations:
          - UPDATE
        resources:
          - statefulsets
        scope: "*"
      - apiGroups:
          - ""
        apiVersions:
          - v1
        operations:
          - UPDATE
        resources:
          - configmaps
        scope: "*"
  paramKind:
    apiVersion: v1
    kind: Pod
  validations:
    - expression: "!(params != null && !has(params.metadata.deletionTimestamp) && params.?status.?conditions.orValue([]).exists(one, one.type == 'Ready' && one.status == 'True')) || params.metadata.name == 'postgres-0'"
      messageExpression: "'a cluster cannot shrink to one instance: apply it with postgres.nodes ' + oldObject.metadata.labels['kube-flask/nodes'] + ' again, or restore a backup into a new installation'"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: kube-flask
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: kube-flask
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: kube-flask-postgres-shrink
spec:
  matchResources:
    namespaceSelector:
      matchLabels:
        kubernetes.io/metadata.name: kube-flask
  paramRef:
    namespace: kube-flask
    parameterNotFoundAction: Allow
    selector:
      matchLabels:
        app.kubernetes.io/name: postgres
        app.kubernetes.io/part-of: kube-flask
  policyName: kube-flask-postgres-shrink
  validationActions:
    - Deny
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: kube-flask
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: kube-flask
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: kube-flask-domain-and-site
spec:
  failurePolicy: Fail
  matchConstraints:
    objectSelector:
      matchExpressions:
        - key: kube-flask/nodes
          operator: Exists
      matchLabels:
        app.kubernetes.io/part-of: kube-flask
    resourceRules:
      - apiGroups:
          - apps
        apiVersions:
          - v1
        operations:
          - UPDATE
        resources:
          - statefulsets
        scope: "*"
      - apiGroups:
          - ""
        apiVersions:
          - v1
        operations:
          - UPDATE
        resources:
          - configmaps
        scope: "*"
  paramKind:
    apiVersion: v1
    kind: Pod
  validations:
    - expression: "!(variables.domain || variables.site) || !(params != null && !has(params.metadata.deletionTimestamp) && params.?status.?conditions.orValue([]).exists(one, one.type == 'Ready' && one.status == 'True'))"
      messageExpression: "variables.site ? 'the volumes belong to their site: set site.name back to ' + oldObject.metadata.?annotations[?'kube-flask/site'].orValue('') : 'the instances and their clients use host names in ' + oldObject.metadata.?annotations[?'kube-flask/cluster-domain'].orValue('') + ': set cluster_domain back to that; if it is wrong, run kubectl -n kube-flask annotate configmap/ha statefulset/postgres kube-flask/cluster-domain- and apply again'"
  variables:
    - expression: oldObject.metadata.?annotations[?'kube-flask/cluster-domain'].orValue('') != '' && object.metadata.?annotations[?'kube-flask/cluster-domain'].orValue('') != '' && oldObject.metadata.?annotations[?'kube-flask/cluster-domain'].orValue('') != object.metadata.?annotations[?'kube-flask/cluster-domain'].orValue('')
      name: domain
    - expression: oldObject.metadata.?annotations[?'kube-flask/site'].orValue('') != '' && object.metadata.?annotations[?'kube-flask/site'].orValue('') != '' && oldObject.metadata.?annotations[?'kube-flask/site'].orValue('') != object.metadata.?annotations[?'kube-flask/site'].orValue('')
      name: site
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: kube-flask
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: kube-flask
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: kube-flask-domain-and-site
spec:
  matchResources:
    namespaceSelector:
      matchLabels:
        kubernetes.io/metadata.name: kube-flask
  paramRef:
    namespace: kube-flask
    parameterNotFoundAction: Allow
    selector:
      matchLabels:
        app.kubernetes.io/name: postgres
        app.kubernetes.io/part-of: kube-flask
  policyName: kube-flask-domain-and-site
  validationActions:
    - Deny
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: kube-flask
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: kube-flask
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: kube-flask-postgres-version
spec:
  failurePolicy: Fail
  matchConditions:
    - expression: oldObject.metadata.?annotations[?'kube-flask/postgres-version'].orValue('') != '' && object.metadata.?annotations[?'kube-flask/postgres-version'].orValue('') != '' && oldObject.metadata.?annotations[?'kube-flask/postgres-version'].orValue('') != object.metadata.?annotations[?'kube-flask/postgres-version'].orValue('')
      name: changes
  matchConstraints:
    objectSelector:
      matchExpressions:
        - key: kube-flask/nodes
          operator: Exists
      matchLabels:
        app.kubernetes.io/part-of: kube-flask
    resourceRules:
      - apiGroups:
          - apps
        apiVersions:
          - v1
        operations:
          - UPDATE
        resources:
          - statefulsets
        scope: "*"
      - apiGroups:
          - ""
        apiVersions:
          - v1
        operations:
          - UPDATE
        resources:
          - configmaps
        scope: "*"
  paramKind:
    apiVersion: v1
    kind: Pod
  validations:
    - expression: "!(params != null && !has(params.metadata.deletionTimestamp) && params.?status.?conditions.orValue([]).exists(one, one.type == 'Ready' && one.status == 'True')) || params.metadata.?annotations[?'kube-flask/data-version'].orValue('') == '' || int(object.metadata.?annotations[?'kube-flask/postgres-version'].orValue('')) >= int(params.metadata.?annotations[?'kube-flask/data-version'].orValue(''))"
      messageExpression: "'the data is from PostgreSQL ' + params.metadata.?annotations[?'kube-flask/data-version'].orValue('') + ': set postgres.version back to that, or first restore the older lineage with kube-flask restore --in-place; if that is outdated, run kubectl -n kube-flask annotate pods -l app.kubernetes.io/name=postgres,app.kubernetes.io/part-of=kube-flask kube-flask/data-version-'"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: kube-flask
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: kube-flask
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: kube-flask-postgres-version
spec:
  matchResources:
    namespaceSelector:
      matchLabels:
        kubernetes.io/metadata.name: kube-flask
  paramRef:
    namespace: kube-flask
    parameterNotFoundAction: Allow
    selector:
      matchLabels:
        app.kubernetes.io/name: postgres
        app.kubernetes.io/part-of: kube-flask
  policyName: kube-flask-postgres-version
  validationActions:
    - Deny
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: kube-flask
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: kube-flask
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: kube-flask-new-site
spec:
  failurePolicy: Fail
  matchConditions:
    - expression: oldObject.metadata.?annotations[?'kube-flask/site'].orValue('') == '' && object.metadata.?annotations[?'kube-flask/first-site'].orValue('') != ''
      name: joins
  matchConstraints:
    objectSelector:
      matchExpressions:
        - key: kube-flask/nodes
          operator: Exists
      matchLabels:
        app.kubernetes.io/part-of: kube-flask
    resourceRules:
      - apiGroups:
          - apps
        apiVersions:
          - v1
        operations:
          - UPDATE
        resources:
          - statefulsets
        scope: "*"
      - apiGroups:
          - ""
        apiVersions:
          - v1
        operations:
          - UPDATE
        resources:
          - configmaps
        scope: "*"
  paramKind:
    apiVersion: v1
    kind: Pod
  validations:
    - expression: "!(params != null && !has(params.metadata.deletionTimestamp) && params.?status.?conditions.orValue([]).exists(one, one.type == 'Ready' && one.status == 'True')) || params.metadata.?annotations[?'kube-flask/data-version'].orValue('') == '' || object.metadata.?annotations[?'kube-flask/site'].orValue('') == variables.own"
      messageExpression: "'this installation has data of its own, so it cannot be the site ' + object.metadata.?annotations[?'kube-flask/site'].orValue('') + ': set site.name to ' + variables.own + ', or remove site; if that is outdated, run kubectl -n kube-flask annotate pods -l app.kubernetes.io/name=postgres,app.kubernetes.io/part-of=kube-flask kube-flask/data-version-'"
  variables:
    - expression: "params.metadata.?annotations[?'kube-flask/data-site'].orValue('') == '' ? object.metadata.?annotations[?'kube-flask/first-site'].orValue('') : params.metadata.?annotations[?'kube-flask/data-site'].orValue('')"
      name: own
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: kube-flask
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: kube-flask
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: kube-flask-new-site
spec:
  matchResources:
    namespaceSelector:
      matchLabels:
        kubernetes.io/metadata.name: kube-flask
  paramRef:
    namespace: kube-flask
    parameterNotFoundAction: Allow
    selector:
      matchLabels:
        app.kubernetes.io/name: postgres
        app.kubernetes.io/part-of: kube-flask
  policyName: kube-flask-new-site
  validationActions:
    - Deny
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: kube-flask
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: kube-flask
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: kube-flask-storage
spec:
  failurePolicy: Fail
  matchConstraints:
    objectSelector:
      matchExpressions:
        - key: kube-flask/nodes
          operator: Exists
      matchLabels:
        app.kubernetes.io/part-of: kube-flask
    resourceRules:
      - apiGroups:
          - ""
        apiVersions:
          - v1
        operations:
          - UPDATE
        resources:
          - configmaps
        scope: "*"
  paramKind:
    apiVersion: v1
    kind: Pod
  validations:
    - expression: "!(variables.resized || variables.moved) || !(params != null && !has(params.metadata.deletionTimestamp) && params.?status.?conditions.orValue([]).exists(one, one.type == 'Ready' && one.status == 'True')) || !has(params.metadata.ownerReferences)"
      messageExpression: "(variables.resized ? 'set storage.size back to ' + oldObject.metadata.?annotations[?'kube-flask/storage-size'].orValue('') + ', or first enlarge the volumes with kube-flask grow' : 'volumes cannot change their StorageClass: ' + (oldObject.metadata.?annotations[?'kube-flask/storage-class'].orValue('') == '(default)' ? 'remove storage.class_name' : 'set storage.class_name back to ' + oldObject.metadata.?annotations[?'kube-flask/storage-class'].orValue('')) + ', or first move the instances with kube-flask grow --class') + '; if the StatefulSet already has the new value, run kubectl -n kube-flask annotate configmap/ha kube-flask/storage-size- kube-flask/storage-class-'"
  variables:
    - expression: oldObject.metadata.?annotations[?'kube-flask/storage-size'].orValue('') != '' && object.metadata.?annotations[?'kube-flask/storage-size'].orValue('') != '' && oldObject.metadata.?annotations[?'kube-flask/storage-size'].orValue('') != object.metadata.?annotations[?'kube-flask/storage-size'].orValue('') && quantity(oldObject.metadata.?annotations[?'kube-flask/storage-size'].orValue('')).compareTo(quantity(object.metadata.?annotations[?'kube-flask/storage-size'].orValue(''))) != 0
      name: resized
    - expression: oldObject.metadata.?annotations[?'kube-flask/storage-class'].orValue('') != '' && object.metadata.?annotations[?'kube-flask/storage-class'].orValue('') != '' && oldObject.metadata.?annotations[?'kube-flask/storage-class'].orValue('') != object.metadata.?annotations[?'kube-flask/storage-class'].orValue('')
      name: moved
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: kube-flask
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: kube-flask
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: kube-flask-storage
spec:
  matchResources:
    namespaceSelector:
      matchLabels:
        kubernetes.io/metadata.name: kube-flask
  paramRef:
    namespace: kube-flask
    parameterNotFoundAction: Allow
    selector:
      matchLabels:
        app.kubernetes.io/name: postgres
        app.kubernetes.io/part-of: kube-flask
  policyName: kube-flask-storage
  validationActions:
    - Deny
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: kube-flask
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: kube-flask
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: kube-flask-tls-mode
spec:
  failurePolicy: Fail
  matchConstraints:
    objectSelector:
      matchExpressions:
        - key: kube-flask/nodes
          operator: Exists
    resourceRules:
      - apiGroups:
          - apps
        apiVersions:
          - v1
        operations:
          - UPDATE
        resources:
          - statefulsets
        scope: "*"
      - apiGroups:
          - ""
        apiVersions:
          - v1
        operations:
          - UPDATE
        resources:
          - configmaps
        scope: "*"
  validations:
    - expression: variables.had == '' || variables.wants == '' || variables.had.replace('require/', 'prefer/') == variables.wants.replace('require/', 'prefer/')
      messageExpression: "'pods with the new tls.secret could not connect to the running ones: follow docs/how-to/tls.md#change-the-secret; from tls.mode: disable, apply prefer with release 0.16 first'"
  variables:
    - expression: oldObject.metadata.?annotations[?'kube-flask/tls'].orValue('')
      name: had
    - expression: object.metadata.?annotations[?'kube-flask/tls'].orValue('')
      name: wants
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: kube-flask
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: kube-flask
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: kube-flask-tls-mode
spec:
  matchResources:
    namespaceSelector:
      matchLabels:
        kubernetes.io/metadata.name: kube-flask
  policyName: kube-flask-tls-mode
  validationActions:
    - Deny
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: kube-flask
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: kube-flask
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: kube-flask-postgres-scale
spec:
  failurePolicy: Fail
  matchConditions:
    - expression: request.name in ['postgres', 'postgres-reader']
      name: ours
  matchConstraints:
    resourceRules:
      - apiGroups:
          - apps
        apiVersions:
          - v1
        operations:
          - UPDATE
        resources:
          - statefulsets/scale
        scope: "*"
  validations:
    - expression: "!has(object.spec.replicas) || object.spec.replicas in [0, request.name == 'postgres' ? 3 : 0]"
      messageExpression: "'the number of PostgreSQL instances is a setting: set postgres.nodes or postgres.readers in your settings, run kube-flask synth with them, and apply the manifests'"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: kube-flask
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: kube-flask
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: kube-flask-postgres-scale
spec:
  matchResources:
    namespaceSelector:
      matchLabels:
        kubernetes.io/metadata.name: kube-flask
  policyName: kube-flask-postgres-scale
  validationActions:
    - Deny
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: kube-flask
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: kube-flask
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: kube-flask-one-platform
spec:
  failurePolicy: Fail
  matchConstraints:
    objectSelector:
      matchLabels:
        app.kubernetes.io/part-of: kube-flask
    resourceRules:
      - apiGroups:
          - ""
        apiVersions:
          - v1
        operations:
          - UPDATE
        resources:
          - namespaces
        scope: "*"
      - apiGroups:
          - networking.k8s.io
        apiVersions:
          - v1
        operations:
          - CREATE
          - UPDATE
        resources:
          - networkpolicies
        scope: "*"
      - apiGroups:
          - ""
        apiVersions:
          - v1
        operations:
          - CREATE
          - UPDATE
        resources:
          - configmaps
          - serviceaccounts
          - services
        scope: "*"
      - apiGroups:
          - apps
        apiVersions:
          - v1
        operations:
          - CREATE
          - UPDATE
        resources:
          - deployments
          - statefulsets
        scope: "*"
      - apiGroups:
          - batch
        apiVersions:
          - v1
        operations:
          - CREATE
          - UPDATE
        resources:
          - jobs
          - cronjobs
        scope: "*"
      - apiGroups:
          - policy
        apiVersions:
          - v1
        operations:
          - CREATE
          - UPDATE
        resources:
          - poddisruptionbudgets
        scope: "*"
      - apiGroups:
          - rbac.authorization.k8s.io
        apiVersions:
          - v1
        operations:
          - CREATE
          - UPDATE
        resources:
          - rolebindings
          - roles
        scope: "*"
  validations:
    - expression: variables.mine == '' || variables.mine == variables.before || variables.there == '' || variables.there == variables.mine
      messageExpression: "'the namespace already has a kube-flask deployment, whose cluster/secret is ' + variables.there + ' and not ' + variables.mine + '; choose another name or namespace, or set cluster and secret to the existing values'"
  variables:
    - expression: "(has(object.metadata.annotations) && 'kube-flask/platform' in object.metadata.annotations ? object.metadata.annotations['kube-flask/platform'] : '')"
      name: mine
    - expression: "request.operation == 'CREATE' ? '' : (has(oldObject.metadata.annotations) && 'kube-flask/platform' in oldObject.metadata.annotations ? oldObject.metadata.annotations['kube-flask/platform'] : '')"
      name: before
    - expression: "request.kind.kind == 'Namespace' ? variables.before : (has(namespaceObject.metadata.annotations) && 'kube-flask/platform' in namespaceObject.metadata.annotations ? namespaceObject.metadata.annotations['kube-flask/platform'] : '')"
      name: there
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: kube-flask
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: kube-flask
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: kube-flask-one-platform
spec:
  matchResources:
    namespaceSelector:
      matchLabels:
        kubernetes.io/metadata.name: kube-flask
  policyName: kube-flask-one-platform
  validationActions:
    - Deny
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kube-flask/platform: kube-flask/kube-flask
    kustomize.toolkit.fluxcd.io/prune: disabled
  finalizers:
    - kube-flask/keeps-data
  labels:
    app.kubernetes.io/component: kube-flask
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: kube-flask
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: kube-flask-keeps-data
webhooks:
  - admissionReviewVersions:
      - v1
    clientConfig:
      service:
        name: kube-flask-never-called
        namespace: kube-system
        port: 443
    failurePolicy: Fail
    matchConditions:
      - expression: "oldObject.metadata.?annotations[?'kube-flask/volumes'].orValue('') == 'delete' ? false : bool(request.name + ': the namespace was not deleted because it holds all data and passwords. To delete one installation with its data: kube-flask uninstall --namespace kube-flask --delete-data. To delete everything in it: kubectl annotate namespace kube-flask kube-flask/volumes=delete && kubectl delete namespace kube-flask')"
        name: not-annotated
    name: keeps-data.kube-flask.invalid
    objectSelector:
      matchLabels:
        kubernetes.io/metadata.name: kube-flask
    rules:
      - apiGroups:
          - ""
        apiVersions:
          - v1
        operations:
          - DELETE
        resources:
          - namespaces
        scope: "*"
    sideEffects: None
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: kube-flask
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: kube-flask
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: kube-flask-keeps-data
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups:
          - ""
        apiVersions:
          - v1
        operations:
          - DELETE
        resources:
          - namespaces
        scope: "*"
      - apiGroups:
          - admissionregistration.k8s.io
        apiVersions:
          - v1
        operations:
          - DELETE
        resourceNames:
          - kube-flask-keeps-data
        resources:
          - validatingwebhookconfigurations
        scope: "*"
  validations:
    - expression: "request.kind.kind == 'Namespace' ? oldObject.metadata.?annotations[?'kube-flask/volumes'].orValue('') == 'delete' : !('kube-flask/keeps-data' in oldObject.metadata.?finalizers.orValue([]))"
      messageExpression: "request.kind.kind == 'Namespace' ? 'the namespace was not deleted because it holds all data and passwords. To delete one installation with its data: kube-flask uninstall --namespace kube-flask --delete-data. To delete everything in it: kubectl annotate namespace kube-flask kube-flask/volumes=delete && kubectl delete namespace kube-flask' : 'it stays, to protect the namespace from a repeated kubectl delete -f. Leave it to keep the data. To delete the data with it: kube-flask uninstall --namespace kube-flask --delete-data'"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: kube-flask
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: kube-flask
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: kube-flask-keeps-data
spec:
  matchResources:
    namespaceSelector:
      matchLabels:
        kubernetes.io/metadata.name: kube-flask
  policyName: kube-flask-keeps-data
  validationActions:
    - Deny
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: primary-last
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: primary-last
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: primary-last
  namespace: kube-flask
rules:
  - apiGroups:
      - ""
    resourceNames:
      - postgres-0
      - postgres-1
      - postgres-2
      - postgres-3
    resources:
      - pods/eviction
    verbs:
      - create
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: primary-last
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: primary-last
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: primary-last
  namespace: kube-flask
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: primary-last
subjects:
  - kind: ServiceAccount
    name: postgres
    namespace: kube-flask
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: kube-flask
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: kube-flask
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: kube-flask-primary-last
spec:
  failurePolicy: Ignore
  matchConditions:
    - expression: request.userInfo.username == 'system:serviceaccount:kube-system:statefulset-controller'
      name: rollout
  matchConstraints:
    objectSelector:
      matchLabels:
        app.kubernetes.io/name: postgres
        app.kubernetes.io/part-of: kube-flask
    resourceRules:
      - apiGroups:
          - ""
        apiVersions:
          - v1
        operations:
          - DELETE
        resources:
          - pods
        scope: "*"
  validations:
    - expression: "!variables.last || !variables.ready"
      messageExpression: "request.name + ' is the primary, so the rollout replaces it after the standbys; if its agent cannot reach the API server (see kube-flask status): ' + 'kubectl -n ' + request.namespace + ' annotate pod ' + request.name + ' kube-flask/replace-last-'"
  variables:
    - expression: has(oldObject.metadata.annotations) && 'kube-flask/replace-last' in oldObject.metadata.annotations && oldObject.metadata.annotations['kube-flask/replace-last'] == 'true'
      name: last
    - expression: has(oldObject.status.conditions) && oldObject.status.conditions.exists(one, one.type == 'Ready' && one.status == 'True')
      name: ready
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: kube-flask
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: kube-flask
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: kube-flask-primary-last
spec:
  matchResources:
    namespaceSelector:
      matchLabels:
        kubernetes.io/metadata.name: kube-flask
  policyName: kube-flask-primary-last
  validationActions:
    - Deny
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: rollouts-wait
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: rollouts-wait
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: rollouts-wait
  namespace: kube-flask
rules:
  - apiGroups:
      - ""
    resourceNames:
      - postgres-0
      - postgres-1
      - postgres-2
      - postgres-3
      - postgres-4
    resources:
      - pods/status
    verbs:
      - patch
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: rollouts-wait
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: rollouts-wait
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: rollouts-wait
  namespace: kube-flask
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: rollouts-wait
subjects:
  - kind: ServiceAccount
    name: postgres
    namespace: kube-flask
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: kube-flask
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: kube-flask
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: kube-flask-rollouts-wait
spec:
  failurePolicy: Ignore
  matchConditions:
    - expression: request.userInfo.username == 'system:serviceaccount:kube-system:statefulset-controller'
      name: rollout
  matchConstraints:
    objectSelector:
      matchLabels:
        app.kubernetes.io/name: postgres
        app.kubernetes.io/part-of: kube-flask
    resourceRules:
      - apiGroups:
          - ""
        apiVersions:
          - v1
        operations:
          - DELETE
        resources:
          - pods
        scope: "*"
  validations:
    - expression: variables.away == '' || !variables.ready
      messageExpression: "request.name + ' cannot restart while ' + variables.away + ' is down, so the rollout waits; if the failed instance needs the new settings to start: kubectl -n ' + request.namespace + ' delete pod ' + variables.away.replace(',', '') + '; if kube-flask status shows that it is back: ' + 'kubectl -n ' + request.namespace + ' annotate pod ' + request.name + ' kube-flask/away-'"
  variables:
    - expression: "has(oldObject.metadata.annotations) && 'kube-flask/away' in oldObject.metadata.annotations ? oldObject.metadata.annotations['kube-flask/away'] : ''"
      name: away
    - expression: has(oldObject.status.conditions) && oldObject.status.conditions.exists(one, one.type == 'Ready' && one.status == 'True')
      name: ready
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: kube-flask
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: kube-flask
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: kube-flask-rollouts-wait
spec:
  matchResources:
    namespaceSelector:
      matchLabels:
        kubernetes.io/metadata.name: kube-flask
  policyName: kube-flask-rollouts-wait
  validationActions:
    - Deny
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: kube-flask
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: kube-flask
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: kube-flask-secret-copies
spec:
  failurePolicy: Fail
  matchConditions:
    - expression: request.userInfo.username == 'system:serviceaccount:kube-flask:postgres'
      name: agent
    - expression: request.namespace != 'kube-flask' || request.operation == 'CREATE' || !request.name.startsWith('db-')
      name: copy
  matchConstraints:
    resourceRules:
      - apiGroups:
          - ""
        apiVersions:
          - v1
        operations:
          - CREATE
          - UPDATE
        resources:
          - secrets
        scope: "*"
  validations:
    - expression: variables.refusal == ''
      messageExpression: "'the agents may ' + variables.refusal"
  variables:
    - expression: "'kube-flask/' + object.metadata.name"
      name: source
    - expression: object.?data.orValue({})
      name: data
    - expression: "oldObject == null ? dyn({}) : oldObject.?data.orValue({})"
      name: old_data
    - expression: object.metadata.?labels.orValue({})
      name: labels
    - expression: "oldObject == null ? dyn({}) : oldObject.metadata.?labels.orValue({})"
      name: old_labels
    - expression: object.metadata.?annotations.orValue({})
      name: annotations
    - expression: "oldObject == null ? dyn({}) : oldObject.metadata.?annotations.orValue({})"
      name: old_annotations
    - expression: object.metadata.?finalizers.orValue([])
      name: finalizers
    - expression: "oldObject == null ? dyn([]) : oldObject.metadata.?finalizers.orValue([])"
      name: old_finalizers
    - expression: object.metadata.?ownerReferences.orValue([])
      name: owners
    - expression: "oldObject == null ? dyn([]) : oldObject.metadata.?ownerReferences.orValue([])"
      name: old_owners
    - expression: "!(object.type == 'Opaque' && !object.?immutable.orValue(false)) ? 'write only mutable Secrets of the type Opaque' : !(oldObject == null || variables.old_annotations[?'kube-flask/copy-of'].orValue('') == variables.source || (!('kube-flask/copy-of' in variables.old_annotations) && size(variables.old_owners) == 0 && variables.old_labels[?'app.kubernetes.io/part-of'].orValue('') == 'kube-flask' && variables.old_data[?'password'].orValue('') == variables.data[?'password'].orValue(''))) ? 'change only their own copy of a Secret' : !(variables.data.all(k, k in [\"DATABASE_CA\", \"DATABASE_URL\", \"DATABASE_URL_DIRECT\", \"DATABASE_URL_POOLED\", \"DATABASE_URL_RO\", \"JDBC_URL\", \"JDBC_URL_DIRECT\", \"JDBC_URL_POOLED\", \"JDBC_URL_RO\", \"LIBPQ_URL\", \"LIBPQ_URL_DIRECT\", \"LIBPQ_URL_POOLED\", \"LIBPQ_URL_RO\", \"PGCONNECT_TIMEOUT\", \"PGDATABASE\", \"PGHOST\", \"PGPASSWORD\", \"PGPORT\", \"PGSSLMODE\", \"PGUSER\", \"ca.crt\", \"dbname\", \"direct-host\", \"direct-jdbc-uri\", \"direct-libpq-uri\", \"direct-port\", \"direct-uri\", \"host\", \"jdbc-uri\", \"libpq-uri\", \"password\", \"pooled-host\", \"pooled-jdbc-uri\", \"pooled-libpq-uri\", \"pooled-port\", \"pooled-uri\", \"port\", \"ro-host\", \"ro-jdbc-uri\", \"ro-libpq-uri\", \"ro-port\", \"ro-uri\", \"uri\", \"user\"] || k in variables.old_data)) ? 'add only the keys that kube-flask generates' : !(variables.labels == variables.old_labels && variables.finalizers == variables.old_finalizers) ? 'change no label or finalizer' : !(variables.annotations[?'kube-flask/copy-of'].orValue('') == variables.source && variables.annotations.all(k, k in [\"kube-flask/copy-of\", \"kube-flask/login\", \"kube-flask/owner\"] || (k in variables.old_annotations && variables.old_annotations[k] == variables.annotations[k])) && variables.old_annotations.all(k, k in [\"kube-flask/copy-of\", \"kube-flask/login\", \"kube-flask/owner\"] || (k in variables.annotations && variables.annotations[k] == variables.old_annotations[k]))) ? 'set only the annotations of a copy' : !(variables.owners.exists(o, o.apiVersion == 'rbac.authorization.k8s.io/v1' && o.kind == 'Role' && o.name == 'kube-flask.' + object.metadata.name && !has(o.controller) && !has(o.blockOwnerDeletion)) && variables.owners.filter(o, !(o.apiVersion == 'rbac.authorization.k8s.io/v1' && o.kind == 'Role' && o.name == 'kube-flask.' + object.metadata.name && !has(o.controller) && !has(o.blockOwnerDeletion))) == variables.old_owners.filter(o, !(o.apiVersion == 'rbac.authorization.k8s.io/v1' && o.kind == 'Role' && o.name == 'kube-flask.' + object.metadata.name && !has(o.controller) && !has(o.blockOwnerDeletion)))) ? 'make only their Role the owner of a copy' : ''"
      name: refusal
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: kube-flask
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: kube-flask
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: kube-flask-secret-copies
spec:
  policyName: kube-flask-secret-copies
  validationActions:
    - Deny
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: kube-flask
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: kube-flask
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: kube-flask-agents-pod-status
spec:
  failurePolicy: Fail
  matchConditions:
    - expression: request.userInfo.username == 'system:serviceaccount:kube-flask:postgres'
      name: agent
  matchConstraints:
    resourceRules:
      - apiGroups:
          - ""
        apiVersions:
          - v1
        operations:
          - UPDATE
        resources:
          - pods/status
        scope: "*"
  validations:
    - expression: (variables.instance || variables.removable) && dyn(object.metadata).all(key, key in ['annotations', 'managedFields'] || key in dyn(oldObject.metadata) && dyn(object.metadata)[key] == dyn(oldObject.metadata)[key]) && dyn(oldObject.metadata).all(key, key in ['annotations', 'managedFields'] || key in dyn(object.metadata)) && variables.newAnnotations.all(key, key in variables.annotations || key in variables.oldAnnotations && variables.newAnnotations[key] == variables.oldAnnotations[key]) && variables.oldAnnotations.all(key, key in variables.annotations || key in variables.newAnnotations) && dyn(object.status).all(key, key in ['conditions'] || key in dyn(oldObject.status) && dyn(object.status)[key] == dyn(oldObject.status)[key]) && dyn(oldObject.status).all(key, key in ['conditions'] || key in dyn(object.status)) && variables.newConditions.all(one, one in variables.oldConditions || variables.removable && one.type == 'Ready' && one.status == 'False') && variables.oldConditions.all(one, variables.newConditions.exists(other, other.type == one.type))
      messageExpression: "'the agents may only annotate the pods of their deployment, and make a pooler or todo pod unready'"
  variables:
    - expression: request.name in ['postgres-0', 'postgres-1', 'postgres-2', 'postgres-3', 'postgres-4', 'postgres-reader-0', 'postgres-reader-1', 'postgres-reader-2', 'postgres-reader-3']
      name: instance
    - expression: oldObject.metadata.?labels[?'app.kubernetes.io/part-of'].orValue('') == 'kube-flask' && oldObject.metadata.?labels[?'app.kubernetes.io/name'].orValue('') in ['pgpool', 'todo']
      name: removable
    - expression: "variables.instance ? ['kube-flask/away', 'kube-flask/replace-last', 'kube-flask/data-version', 'kube-flask/data-site'] : ['kube-flask/unreachable']"
      name: annotations
    - expression: object.metadata.?annotations.orValue({})
      name: newAnnotations
    - expression: oldObject.metadata.?annotations.orValue({})
      name: oldAnnotations
    - expression: object.status.?conditions.orValue([])
      name: newConditions
    - expression: oldObject.status.?conditions.orValue([])
      name: oldConditions
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: kube-flask
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: kube-flask
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: kube-flask-agents-pod-status
spec:
  matchResources:
    namespaceSelector:
      matchLabels:
        kubernetes.io/metadata.name: kube-flask
  policyName: kube-flask-agents-pod-status
  validationActions:
    - Deny
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: kube-flask
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: kube-flask
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: kube-flask-unreachable-pods
spec:
  failurePolicy: Ignore
  matchConditions:
    - expression: object.metadata.?annotations[?'kube-flask/unreachable'].orValue('none') == object.status.?podIP.orValue('')
      name: removed
  matchConstraints:
    objectSelector:
      matchExpressions:
        - key: app.kubernetes.io/name
          operator: In
          values:
            - pgpool
            - todo
      matchLabels:
        app.kubernetes.io/part-of: kube-flask
    resourceRules:
      - apiGroups:
          - ""
        apiVersions:
          - v1
        operations:
          - UPDATE
        resources:
          - pods/status
        scope: "*"
  validations:
    - expression: "!object.status.conditions.exists(one, one.type == 'Ready' && one.status == 'True') || !variables.holds"
      messageExpression: request.name + ' stays unready until the PostgreSQL instances can reach it, or have not confirmed the opposite for 60 s'
  variables:
    - expression: dyn(object.metadata).?managedFields.orValue([]).filter(one, has(one.time)).map(one, timestamp(one.time))
      name: writes
    - expression: "dyn(oldObject.status).conditions.filter(one, one.type == 'Ready' && one.status != 'True').map(one, timestamp(has(one.lastProbeTime) && one.lastProbeTime != null ? one.lastProbeTime : one.lastTransitionTime))"
      name: renewals
    - expression: variables.renewals.exists(at, variables.writes.all(one, one < at + duration('60s')) && variables.writes.exists(one, one > at - duration('60s')))
      name: holds
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: kube-flask
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: kube-flask
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: kube-flask-unreachable-pods
spec:
  matchResources:
    namespaceSelector:
      matchLabels:
        kubernetes.io/metadata.name: kube-flask
  policyName: kube-flask-unreachable-pods
  validationActions:
    - Deny
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: unreachable-pods
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: unreachable-pods
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: unreachable-pods
  namespace: kube-flask
rules:
  - apiGroups:
      - ""
    resources:
      - pods/status
    verbs:
      - patch
  - apiGroups:
      - ""
    resources:
      - events
    verbs:
      - create
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: unreachable-pods
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: unreachable-pods
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: unreachable-pods
  namespace: kube-flask
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: unreachable-pods
subjects:
  - kind: ServiceAccount
    name: postgres
    namespace: kube-flask
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  annotations:
    kube-flask/platform: kube-flask/kube-flask
  labels:
    app.kubernetes.io/component: kube-flask
    app.kubernetes.io/instance: kube-flask
    app.kubernetes.io/managed-by: kube-flask
    app.kubernetes.io/name: kube-flask
    app.kubernetes.io/part-of: kube-flask
    app.kubernetes.io/version: 0.17.0
  name: restore-test.kube-flask
preemptionPolicy: Never
value: -1
