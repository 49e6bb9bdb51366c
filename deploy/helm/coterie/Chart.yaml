apiVersion: v2
name: coterie
description: The seeds of a Coterie cluster. See docs/operate/kubernetes.md.
type: application
version: 0.1.0
appVersion: "0.1.1"
kubeVersion: ">=1.29.0-0"
