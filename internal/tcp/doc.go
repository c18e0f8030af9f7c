// Package tcp reads a connection's state from the kernel. A test server that detects overlapping connections needs
// that, because the reader of the old connection may not have seen its close yet when the new one arrives.
package tcp
