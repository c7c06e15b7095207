# The commands of `up` and `down` on GKE, in order. A step first runs the queries listed under `ask`. It then runs each
# command under `run` once for every item that plan.py returns under the command's key. In a command, {it} is that item
# and {s.…} is a setting; run.py defines the other placeholders.
queries:
  project_state: gcloud projects describe {s.project} --format=json
  services: gcloud services list --enabled {json}
  zones: gcloud compute zones list {json}
  quota: gcloud compute regions describe {s.region} {json}
  cpus: gcloud compute project-info describe {json}
  repository: gcloud artifacts repositories list {there} {json}
  node_account: gcloud iam service-accounts list {json}
  roles: gcloud projects get-iam-policy {s.project} --format=json
  readers: gcloud artifacts repositories get-iam-policy {s.name} {there} {json}
  cluster: gcloud container clusters list {there} {json}
  operation: gcloud container operations list {there} --filter=status!=DONE {json}
  images: gcloud artifacts docker images list {s.registry} --include-tags {json}
  volumes: "{kubectl} get pv --output=json"
  disks: gcloud compute disks list --filter=labels.{s.disk_mark} {json}
  strays: gcloud compute disks list --filter=labels.{s.mark} {json}

up:
- {name: tools, title: tools, note: "looks for gcloud, gke-gcloud-auth-plugin and Docker"}
- {name: project, title: login and project, ask: [project_state]}
- name: services
  title: APIs
  ask: [services]
  run:
  - apis: gcloud services enable {it} {project}
- {name: zones, title: zones and quota, ask: [zones, quota, cpus, cluster]}
- name: registry
  title: repository
  ask: [repository]
  run:
  - repository: gcloud artifacts repositories create {s.name} --repository-format=docker {there} --labels={s.mark} {project}
- name: account
  title: node service account
  ask: [node_account, roles, readers]
  run:
  # The project's default service account has more permissions than the nodes need.
  - account: >-
      gcloud iam service-accounts create {s.name}-nodes '--display-name=kube-flask nodes' --description={s.mark} {project}
  # Allows only writing logs and metrics (docs.cloud.google.com, configure-node-service-accounts).
  - role: gcloud projects add-iam-policy-binding {s.project} {member} --role={it} --condition=None --format=none
  - reader: >-
      gcloud artifacts repositories add-iam-policy-binding {s.name} {there} {member} --role={it} --format=none {project}
- name: cluster
  title: GKE cluster
  ask: [cluster, operation]
  run:
  - operation: &wait gcloud container operations wait {it} {there} {project}
  # If the quota allows it, an upgrade adds a node before it removes one, so that drained pods can be scheduled at once.
  # With private nodes, GKE may otherwise admit no public address to the API server, and so lock kubectl out.
  - cluster: >-
      {own} gcloud container clusters create {s.name} {there} --node-locations={it[zones]} --num-nodes={s.nodes_per_zone}
      --machine-type={s.machine_type} --disk-type=pd-balanced --disk-size={s.disk_gb}
      --enable-autorepair --enable-autoupgrade --release-channel={s.channel}
      --max-surge-upgrade={it[surge]} --max-unavailable-upgrade={it[unavailable]}
      --enable-ip-access --no-enable-master-authorized-networks
      --workload-pool={s.project}.svc.id.goog --workload-metadata=GKE_METADATA
      --service-account={s.node_account} --enable-ip-alias {it[private]} --labels={s.mark} {project}
- name: credentials
  title: kubeconfig
  note: checks the cluster's Kubernetes version
  run:
  - always: &credentials "{own} gcloud container clusters get-credentials {s.name} {there} {project}"
- name: images
  title: kube-flask images
  ask: [images]
  run:
  - images: gcloud auth configure-docker {s.registry_host} --quiet
  - images: "{it[platform]} {python} -m kube_flask images --preset gke --images {s.images} --registry {s.registry} --tags content"
- name: synth
  title: manifests
  run:
  - manifests: "{python} -m kube_flask.synth --preset gke --set todo.enabled=true {it} --out {manifests}"
- name: apply
  title: kubectl apply
  run:
  - always: "{kubectl} apply --server-side --force-conflicts --filename {manifests}"
- {name: todo, title: readiness check, note: "writes a todo through `kubectl port-forward`, reads it back and deletes it"}
- name: disks
  title: disk labels
  ask: [volumes, disks]
  note: labels each disk that has no label yet
  run:
  - unlabelled: &label gcloud compute disks add-labels {it.name} --zone={it.zone} --labels={s.disk_mark} {project}

# `down` goes on after a failed command, so that nothing keeps it from deleting what costs money.
# These steps need the Kubernetes API, so they run only while the cluster is reachable.
down inside:
- name: reach
  title: kubeconfig
  run:
  - always: *credentials
- name: balancer
  title: load balancer
  run:
  # If the Service was given a load balancer, only the cluster's controller can release that.
  - always: "{kubectl} delete service todo --namespace={s.namespace} --ignore-not-found --timeout=240s"
- name: keep
  title: retain the disks
  ask: [volumes]
  run:
  # Otherwise GKE may delete the disks together with the cluster.
  - unlabelled: *label
  - unretained: >-
      {kubectl} patch pv {it.volume} --type=merge '--patch={{"spec":{{"persistentVolumeReclaimPolicy":"Retain"}}}}'
down:
- name: cluster
  title: GKE cluster
  run:
  - operation: *wait
  - cluster: "{own} gcloud container clusters delete {s.name} {there} --quiet {project}"
- name: disks
  title: disks
  ask: [disks, strays]
  run:
  - disks_to_delete: gcloud compute disks delete {it.name} --zone={it.zone} --quiet {project}
- name: account
  title: node service account
  run:
  # Remove the role binding first: the binding of a deleted account would stay in the policy forever.
  - role: gcloud projects remove-iam-policy-binding {s.project} {member} --role={it} --condition=None --format=none
  - account: gcloud iam service-accounts delete {s.node_account} --quiet {project}
- name: registry
  title: repository
  run:
  - repository: gcloud artifacts repositories delete {s.name} {there} --quiet {project}
