//go:build !unix

package descriptors

// readLimit is 0: there is none that is known.
func readLimit() (int, error) { return 0, nil }
