apiVersion: v2
name: offset-sidecar
description: Injects offset-sidecar into the pods of one application. Install one release per application.
type: application
version: 0.9.0
appVersion: 0.9.0
