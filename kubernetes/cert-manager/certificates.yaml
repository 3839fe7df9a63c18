# Generated from deploy/helm/fastkv by scripts/manifests.py. See docs/kubernetes.md#without-helm.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: kvstore-ca
spec:
  isCA: true
  commonName: kvstore authority
  secretName: kvstore-ca
  duration: 87600h
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
  issuerRef: {name: kvstore-self-signed}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: kvstore-tls
spec:
  commonName: nodes
  secretName: kvstore-tls
  uris: ["fastkv://kvstore/*"]
  dnsNames:
    - localhost
    - kvstore
    - kvstore.kv
    - kvstore.kv.svc
    - kvstore.kv.svc.cluster.local
    - kvstore-0.kvstore-peers
    - kvstore-1.kvstore-peers
    - kvstore-2.kvstore-peers
    - kvstore-3.kvstore-peers
    - kvstore-4.kvstore-peers
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  issuerRef:
    name: kvstore-ca
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: kvstore-self-signed
spec:
  selfSigned: {}
---
# Anyone who can request a certificate from this Issuer can impersonate a node.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: kvstore-ca
spec:
  ca: {secretName: kvstore-ca}
