apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: coordinator
  labels: {app.kubernetes.io/name: coordinator}
spec:
  serviceName: coordinator
  # No `replicas`: a new StatefulSet gets one, and an apply leaves a scaled one alone.
  # Pods count from 1, as ids do.
  ordinals: {start: 1}
  # Together, or a cold start would wait for a quorum that the first one alone can never be.
  podManagementPolicy: Parallel
  selector: {matchLabels: {app.kubernetes.io/name: coordinator}}
  template:
    metadata:
      labels: {app.kubernetes.io/name: coordinator}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "7109"}
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        # Any user will do. This group makes volumes writable; components/openshift leaves it to the platform.
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
      - name: coordinator
        image: streamkeep
        args: [coordinator]
        envFrom: [{configMapRef: {name: coordinator-settings}}]
        env:
        - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
        - {name: STREAMKEEP_COORDINATOR_ID, valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}}
        # Its own Service, whose address stays when the pod's changes.
        - {name: STREAMKEEP_COORDINATOR_ADVERTISED, value: "$(POD_NAME).$(POD_NAMESPACE).svc:7101"}
        - {name: STREAMKEEP_COORDINATOR_INITIAL_MEMBERS, value: "1@coordinator-1:7101"}
        - {name: STREAMKEEP_BOOTSTRAP, value: "localhost:7101"}  # for streamctl in this pod
        - {name: STREAMCTL_REGISTRY_FILE, value: /streamctl-registry/registry.toml}
        ports:
        - {name: grpc, containerPort: 7101}
        - {name: metrics, containerPort: 7109}
        # The port opens when the metadata log has been read.
        startupProbe: {grpc: {port: 7101}, periodSeconds: 1, timeoutSeconds: 5, failureThreshold: 600}
        livenessProbe: {grpc: {port: 7101}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
        readinessProbe: {grpc: {port: 7101, service: ready}, periodSeconds: 2, timeoutSeconds: 5}
        securityContext:
          readOnlyRootFilesystem: true
          allowPrivilegeEscalation: false
          capabilities: {drop: [ALL]}
        resources:
          requests: {cpu: 50m, memory: 96Mi}
          limits: {memory: 256Mi}
        volumeMounts:
        - {name: data, mountPath: /data}
        - {name: tmp, mountPath: /tmp}
        - {name: streamctl-registry, mountPath: /streamctl-registry, readOnly: true}
      volumes:
      - {name: tmp, emptyDir: {sizeLimit: 64Mi}}
      # With these, streamctl in this pod uses a schema registry.
      - name: streamctl-registry
        projected:
          defaultMode: 0440
          sources:
          - configMap: {name: streamctl-registry, optional: true}
          - secret: {name: streamctl-registry, optional: true}
  volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      resources: {requests: {storage: 1Gi}}
---
# Names and finds the pods.
apiVersion: v1
kind: Service
metadata: {name: coordinator, labels: {app.kubernetes.io/name: coordinator}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: coordinator}
  ports:
  - {name: grpc, port: 7101}
  - {name: metrics, port: 7109}
---
# One for each pod, reachable before the pod is ready: it is ready only once the others have reached it.
apiVersion: v1
kind: Service
metadata: {name: coordinator-1, labels: {app.kubernetes.io/name: coordinator}}
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: coordinator-1}
  ports: [{name: grpc, port: 7101}]
