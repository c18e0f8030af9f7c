//go:build !unix

package descriptors

// readLimit returns 0, because this system has no known limit.
func readLimit() (int, error) { return 0, nil }
