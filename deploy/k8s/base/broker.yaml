apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: broker
  labels: {app.kubernetes.io/name: broker}
spec:
  serviceName: broker
  # No `replicas`: a new StatefulSet gets one, and an apply leaves a scaled one alone.
  ordinals: {start: 1}
  podManagementPolicy: Parallel
  selector: {matchLabels: {app.kubernetes.io/name: broker}}
  template:
    metadata:
      labels: {app.kubernetes.io/name: broker}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "7209"}
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      # For replicas that have to catch up before this one may go, then for its leaders to move.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        # Any user will do. This group makes volumes writable; components/openshift leaves it to the platform.
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
      - name: broker
        image: streamkeep
        args: [broker]
        envFrom: [{configMapRef: {name: broker-settings}}]
        env:
        - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
        - {name: STREAMKEEP_BROKER_ID, valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}}
        # Not the pod's name: for as long as names are cached it leads to where the pod was.
        - {name: STREAMKEEP_BROKER_ADVERTISED, value: "$(POD_IP):7201"}
        - {name: STREAMKEEP_BROKER_LISTENERS_KAFKA_PROTOCOL, value: kafka}
        - {name: STREAMKEEP_BROKER_LISTENERS_KAFKA_LISTEN, value: "0.0.0.0:9092"}
        - {name: STREAMKEEP_BROKER_LISTENERS_KAFKA_ADVERTISED, value: "$(POD_IP):9092"}
        - {name: STREAMKEEP_BROKER_COORDINATORS, value: "streamkeep:7101"}
        - {name: STREAMKEEP_BROKER_STOP_CATCH_UP_MS, value: "45000"}
        - {name: STREAMKEEP_BOOTSTRAP, value: "streamkeep:7101"}  # for streamctl in this pod
        ports:
        - {name: grpc, containerPort: 7201}
        - {name: records, containerPort: 7202}
        - {name: kafka, containerPort: 9092}
        - {name: metrics, containerPort: 7209}
        # The port opens when the logs have been read, which takes long after a crash with much data.
        startupProbe: {grpc: {port: 7201}, periodSeconds: 1, timeoutSeconds: 5, failureThreshold: 3600}
        livenessProbe: {grpc: {port: 7201}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
        readinessProbe: {grpc: {port: 7201, service: ready}, periodSeconds: 2, timeoutSeconds: 5}
        securityContext:
          readOnlyRootFilesystem: true
          allowPrivilegeEscalation: false
          capabilities: {drop: [ALL]}
        resources:
          requests: {cpu: 100m, memory: 192Mi}
          limits: {memory: 1152Mi}
        volumeMounts:
        - {name: data, mountPath: /data}
        - {name: tmp, mountPath: /tmp}
      volumes:
      - {name: tmp, emptyDir: {sizeLimit: 64Mi}}
  volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      resources: {requests: {storage: 10Gi}}
---
# Names and finds the pods.
apiVersion: v1
kind: Service
metadata: {name: broker, labels: {app.kubernetes.io/name: broker}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: broker}
  ports:
  - {name: grpc, port: 7201}
  - {name: records, port: 7202}
  - {name: kafka, port: 9092}
  - {name: metrics, port: 7209}
