# The secrets of the production overlay, issued and renewed by cert-manager. The CA is for Streamkeep alone:
# whoever can have it sign a certificate can be a broker or the admin.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: self-signed, namespace: streamkeep}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: streamkeep-ca, namespace: streamkeep}
spec:
  isCA: true
  commonName: Streamkeep CA
  secretName: streamkeep-ca
  duration: 87600h
  privateKey: {algorithm: ECDSA, rotationPolicy: Never}
  issuerRef: {name: self-signed}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: {name: streamkeep-ca, namespace: streamkeep}
spec:
  ca: {secretName: streamkeep-ca}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: coordinator, namespace: streamkeep}
spec:
  commonName: coordinator
  secretName: coordinator-tls
  dnsNames: [streamkeep]
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA}
  issuerRef: {name: streamkeep-ca}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: broker, namespace: streamkeep}
spec:
  commonName: broker
  secretName: broker-tls
  dnsNames: [streamkeep]
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA}
  issuerRef: {name: streamkeep-ca}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: admin, namespace: streamkeep}
spec:
  commonName: admin
  secretName: admin-tls
  usages: [digital signature, client auth]
  privateKey: {algorithm: ECDSA}
  issuerRef: {name: streamkeep-ca}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: connect, namespace: streamkeep}
spec:
  commonName: connect
  secretName: connect-tls
  usages: [digital signature, client auth]
  privateKey: {algorithm: ECDSA}
  issuerRef: {name: streamkeep-ca}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: console, namespace: streamkeep}
spec:
  commonName: console
  secretName: console-tls
  usages: [digital signature, client auth]
  privateKey: {algorithm: ECDSA}
  issuerRef: {name: streamkeep-ca}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: backup, namespace: streamkeep}
spec:
  commonName: backup
  secretName: backup-tls
  usages: [digital signature, client auth]
  privateKey: {algorithm: ECDSA}
  issuerRef: {name: streamkeep-ca}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: mirror, namespace: streamkeep}
spec:
  commonName: mirror
  secretName: mirror-tls
  usages: [digital signature, client auth]
  privateKey: {algorithm: ECDSA}
  issuerRef: {name: streamkeep-ca}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: registry, namespace: streamkeep}
spec:
  commonName: registry
  secretName: registry-tls
  dnsNames: [streamkeep-registry, streamkeep-registry.streamkeep.svc]
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA}
  issuerRef: {name: streamkeep-ca}
