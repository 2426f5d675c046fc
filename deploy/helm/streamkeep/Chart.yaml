apiVersion: v2
name: streamkeep
description: A distributed event streaming platform that speaks Kafka's protocol
type: application
version: 0.9.0
appVersion: 0.9.0
kubeVersion: ">=1.31.0-0"
keywords: [streaming, kafka, queue]
