apiVersion: v2
name: hotfire
description: A RocketMQ-compatible message broker, with name servers, replica groups and a web console
type: application
version: 0.5.0
appVersion: "0.5.0"
kubeVersion: ">=1.25.0-0"
keywords: [rocketmq, messaging]
