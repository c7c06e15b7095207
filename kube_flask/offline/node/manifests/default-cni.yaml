# kind reads these two sentences: would you kindly template this file (PodSubnet), and
# would you kindly patch this file (adds CONTROL_PLANE_ENDPOINT, so that the pod network
# does not wait for kube-proxy's rules).
apiVersion: v1
kind: ServiceAccount
metadata: {name: podnet, namespace: kube-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: podnet}
rules:
- {apiGroups: [""], resources: [nodes], verbs: [list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: podnet}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: podnet}
subjects: [{kind: ServiceAccount, name: podnet, namespace: kube-system}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: podnet, namespace: kube-system, labels: {k8s-app: podnet}}
spec:
  selector: {matchLabels: {k8s-app: podnet}}
  template:
    metadata: {labels: {k8s-app: podnet}}
    spec:
      hostNetwork: true
      priorityClassName: system-node-critical
      serviceAccountName: podnet
      tolerations: [{operator: Exists}]
      containers:
      - name: podnet
        image: registry.k8s.io/podnet:local
        imagePullPolicy: IfNotPresent
        command: [podnet]
        env:
        - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
        - {name: POD_SUBNET, value: "{{ .PodSubnet }}"}
        resources: {requests: {cpu: 10m, memory: 20Mi}}
        securityContext: {capabilities: {add: [NET_ADMIN, NET_RAW]}}
        volumeMounts:
        - {name: cni, mountPath: /etc/cni/net.d}
        - {name: xtables, mountPath: /run/xtables.lock}
      volumes:
      - {name: cni, hostPath: {path: /etc/cni/net.d, type: DirectoryOrCreate}}
      - {name: xtables, hostPath: {path: /run/xtables.lock, type: FileOrCreate}}
