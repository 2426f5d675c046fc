# The client of the trials. client.py adds its arguments and variables, and the volume `tls`.
apiVersion: v1
kind: Pod
metadata: {name: load}
spec:
  terminationGracePeriodSeconds: 1
  restartPolicy: Never
  securityContext: {runAsUser: 1000, runAsGroup: 1000, runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
  containers:
  - name: load
    image: streamkeep:0.9.0
    command: [python, /scripts/load.py]
    securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
    volumeMounts:
    - {name: scripts, mountPath: /scripts}
    - {name: tmp, mountPath: /tmp}
    - {name: tls, mountPath: /tls}
  volumes:
  - {name: scripts, configMap: {name: load}}
  - {name: tmp, emptyDir: {}}
