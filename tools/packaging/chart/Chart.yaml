apiVersion: v2
name: martlet
description: The CSI driver of the Martlet file system, and optionally a cell
type: application
version: 0.4.0
appVersion: 0.4.0
kubeVersion: ">=1.28.0-0"
