apiVersion: v2
name: raylog
description: Raylog, a diskless Kafka on Ray. Needs the KubeRay operator, 1.5.1 or newer.
type: application
version: 0.7.0
appVersion: 0.7.0
keywords: [kafka, ray, kuberay]
