// Package resources has the code that the built-in kinds share: strict spec decoding, expressions and templates, secret
// references, TLS, the egress guard, backoff, connect limits, and metrics callbacks. Programs run those kinds with
// [github.com/drm-cluster/drm/kinds], and write their own with [github.com/drm-cluster/drm].
//
// A spec is untrusted input from anyone who can write to the store. It chooses what to connect to and how, but cannot
// widen what the node's operator allows. The Guard checks every address at dial time, after name resolution, and no
// spec can reconfigure it.
//
// The subdirectories hold the kinds and the packages that several kinds use:
//
//	kinds   websocket  redis  httppoll  webhook  source  trim
//	shared  post: HTTP requests · pull: polling · redisconn, natsconn: connections · natslog: streams as event logs
//
// Kinds pass the messages that they receive to package sink. Sinks import the shared packages, but no kind.
package resources
