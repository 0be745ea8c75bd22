apiVersion: v2
name: diwan
description: Service registry, configuration, messages, jobs, transactions and traces in one binary
type: application
version: 0.4.0
appVersion: 0.4.0
kubeVersion: ">=1.25.0-0"
