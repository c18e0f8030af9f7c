// Package manual runs the specs and programs of examples/ against servers that imitate the real services, and moves
// each resource to another node. It also runs the specs in docs/.
package manual
