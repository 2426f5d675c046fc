# The registry keeps its state in a topic, so it needs no volumes, and every replica serves every request.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: registry
  labels: {app.kubernetes.io/name: registry, app.kubernetes.io/part-of: streamkeep}
spec:
  replicas: 2
  selector: {matchLabels: {app.kubernetes.io/name: registry}}
  template:
    metadata:
      labels: {app.kubernetes.io/name: registry, app.kubernetes.io/part-of: streamkeep}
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
        labelSelector: {matchLabels: {app.kubernetes.io/name: registry}}
      containers:
      - name: registry
        image: streamkeep
        args: [registry, run, --listen, "0.0.0.0:8081", --login, --https-certificate-file, /tls/tls.crt, --https-key-file, /tls/tls.key]
        env:
        - {name: STREAMKEEP_BOOTSTRAP, value: "streamkeep:7101"}
        - {name: STREAMKEEP_CA_FILE, value: /tls/ca.crt}
        - {name: STREAMKEEP_CERTIFICATE_FILE, value: /tls/tls.crt}
        - {name: STREAMKEEP_KEY_FILE, value: /tls/tls.key}
        - {name: STREAMKEEP_SERVER_NAME, value: streamkeep}
        ports: [{name: http, containerPort: 8081}]
        # It listens once it has read its topic, and stays ready while the cluster is down, to serve known ids.
        startupProbe: {httpGet: {path: /, port: http, scheme: HTTPS}, periodSeconds: 1, timeoutSeconds: 5, failureThreshold: 300}
        livenessProbe: {httpGet: {path: /, port: http, scheme: HTTPS}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
        readinessProbe: {httpGet: {path: /, port: http, scheme: HTTPS}, periodSeconds: 5, timeoutSeconds: 5}
        securityContext:
          readOnlyRootFilesystem: true
          allowPrivilegeEscalation: false
          capabilities: {drop: [ALL]}
        resources:
          requests: {cpu: 100m, memory: 192Mi}
          limits: {memory: 1Gi}
        volumeMounts:
        - {name: tls, mountPath: /tls, readOnly: true}
        - {name: tmp, mountPath: /tmp}
      volumes:
      - {name: tls, secret: {secretName: registry-tls, defaultMode: 0440}}
      - {name: tmp, emptyDir: {sizeLimit: 64Mi}}
---
apiVersion: v1
kind: Service
metadata:
  name: streamkeep-registry
  labels: {app.kubernetes.io/name: registry, app.kubernetes.io/part-of: streamkeep}
spec:
  selector: {app.kubernetes.io/name: registry}
  ports: [{name: http, port: 8081}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: registry}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app.kubernetes.io/name: registry}}
