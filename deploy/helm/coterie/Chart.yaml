apiVersion: v2
name: coterie
description: The seeds of a Coterie cluster. See docs/operate/kubernetes.md.
type: application
version: 0.6.0
appVersion: "0.6.0"
kubeVersion: ">=1.29.0-0"
