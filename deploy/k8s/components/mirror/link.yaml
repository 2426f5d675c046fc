# A link keeps its state in the destination cluster. Its processes divide the partitions, and replace each other.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: mirror
  labels: {app.kubernetes.io/name: mirror, app.kubernetes.io/part-of: streamkeep}
spec:
  replicas: 2
  selector: {matchLabels: {app.kubernetes.io/name: mirror}}
  template:
    metadata:
      labels: {app.kubernetes.io/name: mirror, app.kubernetes.io/part-of: streamkeep}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "7409"}
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 1000
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
        labelSelector: {matchLabels: {app.kubernetes.io/name: mirror}}
      containers:
      - name: mirror
        image: streamkeep
        args: [mirror, run, /link/link.toml, --metrics-listen, "0.0.0.0:7409"]
        ports: [{name: metrics, containerPort: 7409}]
        # The link's event loop answers these probes. They do not depend on the source, whose outage a link waits out.
        startupProbe: {httpGet: {path: /metrics, port: metrics}, periodSeconds: 1, timeoutSeconds: 5, failureThreshold: 120}
        livenessProbe: {httpGet: {path: /metrics, port: metrics}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
        securityContext:
          readOnlyRootFilesystem: true
          allowPrivilegeEscalation: false
          capabilities: {drop: [ALL]}
        resources:  # A process holds up to 256 MiB of fetched batches.
          requests: {cpu: 100m, memory: 256Mi}
          limits: {memory: 1Gi}
        volumeMounts:
        - {name: link, mountPath: /link, readOnly: true}
        - {name: tls, mountPath: /tls, readOnly: true}
        - {name: source, mountPath: /source, readOnly: true}
        - {name: tmp, mountPath: /tmp}  # for drills of compacted topics
      volumes:
      - {name: link, configMap: {name: mirror}}
      - {name: tls, secret: {secretName: mirror-tls, optional: true, defaultMode: 0440}}
      - {name: source, secret: {secretName: mirror-source, defaultMode: 0440}}
      - {name: tmp, emptyDir: {sizeLimit: 4Gi}}
---
# A link serves nothing but its metrics.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: mirror}
spec:
  podSelector: {matchLabels: {app.kubernetes.io/name: mirror}}
  policyTypes: [Ingress]
  ingress:
  - from: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]
    ports: [{port: 7409}]
