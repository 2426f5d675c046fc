# A Streams application whose pods keep their state on volumes. See docs/operations/streams.md.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: orders}
spec:
  replicas: 2
  serviceName: orders
  podManagementPolicy: Parallel # Otherwise the first pod restores all tasks before the second starts.
  selector: {matchLabels: {app: orders}}
  template:
    metadata:
      labels: {app: orders}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "7609"}
    spec:
      terminationGracePeriodSeconds: 60 # Longer than the application's stop_timeout and a commit.
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 1000
        seccompProfile: {type: RuntimeDefault}
      containers:
      - name: application
        image: REGISTRY/orders # Streamkeep's image, with your program in /app.
        command: [streamctl, streams, run, /app/orders.py, --metrics-listen, "0.0.0.0:7609"]
        workingDir: /data # The default state_dir is relative to it.
        env:
        - {name: STREAMKEEP_BOOTSTRAP, value: "COORDINATORS:7101"}
        ports: [{name: metrics, containerPort: 7609}]
        startupProbe: {httpGet: {path: /healthz, port: metrics}, periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 60}
        livenessProbe: {httpGet: {path: /healthz, port: metrics}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
        # A rolling update waits until each pod has restored its state.
        readinessProbe: {httpGet: {path: /readyz, port: metrics}, periodSeconds: 5, timeoutSeconds: 5}
        securityContext:
          readOnlyRootFilesystem: true
          allowPrivilegeEscalation: false
          capabilities: {drop: [ALL]}
        resources:
          requests: {cpu: 250m, memory: 256Mi}
          limits: {memory: 1Gi}
        volumeMounts:
        - {name: state, mountPath: /data}
        - {name: tmp, mountPath: /tmp}
      volumes:
      - {name: tmp, emptyDir: {}}
  volumeClaimTemplates:
  - metadata: {name: state}
    spec:
      accessModes: [ReadWriteOnce]
      resources: {requests: {storage: 10Gi}} # One pod may have to run all tasks.
---
apiVersion: v1
kind: Service
metadata: {name: orders, labels: {app: orders}}
spec:
  clusterIP: None
  selector: {app: orders}
  ports: [{name: metrics, port: 7609}]
