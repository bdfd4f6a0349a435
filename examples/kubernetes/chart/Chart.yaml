apiVersion: v2
name: offset-sidecar
description: Injects offset-sidecar into the pods of one application. Install one release per application.
type: application
version: 0.10.0
appVersion: 0.10.0
