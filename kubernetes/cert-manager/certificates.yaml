# Makes cert-manager create and renew the Secret kvstore-tls. Nodes reload it without a restart.
#
#   kubectl apply --namespace kv -f kubernetes/cert-manager/
#
# The CA is dedicated to this cluster. Anyone who can request a certificate from the Issuer kvstore-ca can impersonate a
# node.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: kvstore-self-signed
spec:
  selfSigned: {}
---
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
kind: Issuer
metadata:
  name: kvstore-ca
spec:
  ca: {secretName: kvstore-ca}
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
    - kvstore
    - kvstore.kv                  # replace kv with your namespace
    - kvstore-0.kvstore-peers
    - kvstore-1.kvstore-peers
    - kvstore-2.kvstore-peers
    - localhost
  usages: [digital signature, server auth, client auth]
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  issuerRef: {name: kvstore-ca}
