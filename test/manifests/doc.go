// Package manifests is for drm's own tests; programs are tested with [github.com/drm-cluster/drm/drmtest].
//
// The package tests that selectors, ports and schemes match across the manifests in deploy/kubernetes.
package manifests
