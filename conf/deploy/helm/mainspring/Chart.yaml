apiVersion: v2
name: mainspring
description: A Mainspring MQTT cluster as a StatefulSet
type: application
version: 0.7.0
appVersion: 0.7.0
kubeVersion: ">=1.26.0-0"
