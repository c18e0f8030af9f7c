// Package resources assembles the built-in kinds for a node. It promises nothing: programs run them with
// [github.com/drm-cluster/drm/kinds.Add].
//
// Each folder is one kind, and speaks only its protocol. What the kinds share is in internal, from the top down:
//
//	polls         paging, polling, stream
//	messages      pipeline, kindenv, sink, notice
//	clients       httpclient, natsconn, natslog, redisconn, tokens
//	connections   egress, pacing, fence, pool
//	specs         expr, lazy, placeholder, relink, httpx, sample
package resources
