// Package kube reads the two objects of the Kubernetes API that a pod needs: its StatefulSet, which says why the pod is being stopped, and
// its Node, which has the zone. It uses the pod's service account, and only the standard library.
package kube
