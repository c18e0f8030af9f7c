// Package scale measures drm with very many resources and nodes, on three etcd processes. The tests are small by
// default. docs/internals/figures.md has the results of these commands:
//
//	go test -tags e2e ./test/scale -v -run TestNodeAmongMany -resources 1000000
//	go test -tags e2e ./test/scale -v -run TestDeathOfALargeNode -resources 100000 -dead 100000 -ttl 8s
//	go test -tags e2e ./test/scale -v -run TestManyNodes -nodes 40 -resources 10000 -ttl 8s
//	DRM_TEST_ETCD=/path/to/etcd go test -tags e2e ./lease -run TestStoreConforms
//
// The tests assert what must hold at any size: no resource runs twice, few bids are lost, and the memory for a resource
// held elsewhere is bounded. Times depend on the machine, and are only logged.
package scale
