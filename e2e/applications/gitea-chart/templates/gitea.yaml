{{- $login := (index .Values "postgresql-ha").global.postgresql }}
{{- $host := printf "%s-postgresql-ha-pgpool.%s.svc.%s" .Release.Name .Release.Namespace .Values.clusterDomain }}
apiVersion: apps/v1
kind: Deployment
metadata: {name: {{ .Release.Name }}-gitea, namespace: {{ .Release.Namespace }}}
spec:
  replicas: {{ .Values.replicaCount }}
  selector: {matchLabels: {app: gitea}}
  template:
    metadata: {labels: {app: gitea}}
    spec:
      nodeName: {{ .Values.nodeName }}
      terminationGracePeriodSeconds: 1
      initContainers:
        - name: wait-for-database
          image: {{ .Values.image }}
          command: [bash, -c, 'until timeout 2 bash -c ": < /dev/tcp/{{ $host }}/5432"; do sleep 1; done']
      containers:
        - name: gitea
          image: {{ .Values.image }}
          args: [gitea]
          env:
            - {name: DB_HOST, value: {{ $host }}}
            - {name: DB_NAME, value: {{ quote $login.database }}}
            - {name: DB_USER, value: {{ quote $login.username }}}
            - {name: DB_PASSWORD, value: {{ quote $login.password }}}
            # Gitea keeps two idle connections. More writes at once each log in again, and a busy machine never catches up.
            - {name: WRITES_AT_ONCE, value: "2"}
          resources: {requests: {cpu: 200m}}
