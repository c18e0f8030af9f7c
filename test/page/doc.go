// Package page tests the web page in Chromium. The tests are skipped if Chromium is not on PATH. They also take the
// screenshot of the board for the manual:
//
//	go test -tags e2e ./test/page -run WorkerKilled -pictures ../../docs/pictures
//
// The README's timeline.png is the page of "drm dev --demo" at 1200 by 750, two minutes after its start, in which one
// worker was killed and another node was drained and uncordoned.
//
// testdata has an unmodified copy of axe-core, the accessibility checker by Deque Systems.
package page
