// Package browser is for drm's own tests; programs are tested with [github.com/drm-cluster/drm/drmtest].
//
// The package starts Chromium for the tests that look at the web page. It needs the build tag e2e.
package browser
