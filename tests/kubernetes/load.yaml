# The client of the trials, in a namespace of its own.
apiVersion: v1
kind: Pod
metadata: {name: load}
spec:
  terminationGracePeriodSeconds: 1
  restartPolicy: Never
  securityContext: {runAsUser: 1000, runAsGroup: 1000}
  containers:
  - name: load
    image: streamkeep:0.3.0.dev0
    command: [python, /scripts/load.py, "streamkeep.streamkeep.svc:7101", events]
    volumeMounts:
    - {name: scripts, mountPath: /scripts}
    - {name: tmp, mountPath: /tmp}
    - {name: tls, mountPath: /tls}
  volumes:
  - {name: tls, secret: {secretName: load}}
  - {name: scripts, configMap: {name: load}}
  - {name: tmp, emptyDir: {}}
