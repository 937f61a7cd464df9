apiVersion: v2
name: mainspring
description: A Mainspring MQTT cluster as a StatefulSet
type: application
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.26.0-0"
