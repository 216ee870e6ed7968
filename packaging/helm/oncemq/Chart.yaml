apiVersion: v2
name: oncemq
description: A Kafka-compatible message broker that deduplicates retries
type: application
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.27.0-0"
home: https://github.com/oncemq/oncemq
keywords: [kafka, messaging, streaming]
