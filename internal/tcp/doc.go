// Package tcp asks the kernel about a connection. Whoever judges whether two were open at once needs that: the reader
// of the older one may not have had its turn yet when the newer one comes.
package tcp
