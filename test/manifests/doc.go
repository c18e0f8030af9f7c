// Package manifests tests that selectors, ports and schemes match across the manifests in deploy/kubernetes.
package manifests
