// Package page is for drm's own tests; programs are tested with [github.com/drm-cluster/drm/drmtest].
//
// The package tests the web page in Chromium. The tests are skipped if Chromium is not on PATH. They also take the
// screenshot for the README and the manual:
//
//	go test -tags e2e ./test/page -run WorkerKilled -pictures ../../docs/pictures
//
// testdata has an unmodified copy of axe-core, the accessibility checker by Deque Systems.
package page
