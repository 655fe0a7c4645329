apiVersion: v2
name: dfs
description: A replicated, strictly consistent file system, and its CSI driver
type: application
version: 0.21.0
appVersion: 0.21.0
kubeVersion: ">=1.27.0-0"
