// Package browser starts Chromium for the tests that look at the web page. It needs the build tag e2e.
package browser
