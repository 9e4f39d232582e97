apiVersion: v2
name: bourse
description: A cluster of the message broker bourse, or of an application that embeds a node
type: application
version: 0.0.0
appVersion: "0.0.0"
kubeVersion: ">=1.27.0-0"
home: https://github.com/boursemq/bourse
