//go:build e2e

package manual

import "github.com/drm-cluster/drm/internal/testing/redistest"

const redisHost = "redis.example.com"

// startRedis starts a server that also has the user drm.
func (s *stage) startRedis() *redistest.Server {
	s.t.Helper()
	server := redistest.Start(s.t)
	server.Do("ACL", "SETUSER", "drm", "on", ">"+secret, "allchannels", "allcommands")
	return server
}

// publishToSubscriber publishes a message as soon as the channel has a subscriber.
func publishToSubscriber(server *redistest.Server, command, channel, message string) {
	server.WaitFor("a subscriber of "+channel, func() bool { return server.Do(command, channel, message) != int64(0) })
}

var redisScenarios = scenarios{
	"Subscribe to channels": func(s *stage) {
		server := s.startRedis()
		s.put("redis", redisHost, server.Addr)
		publishToSubscriber(server, "PUBLISH", "orders", `{"id":1}`)
		s.expectData(`{"id":1}`)
		publishToSubscriber(server, "PUBLISH", "refunds", `{"id":2}`)
		s.expectEvents("subject", "refunds")
	},
	"Read a stream": func(s *stage) {
		server := s.startRedis()
		server.Do("XADD", "ledger", "1-0", "account", "7", "amount", "12")
		s.put("redis", redisHost, server.Addr)
		s.expectData(`{"account":"7","amount":12}`)
		server.Do("XADD", "ledger", "2-0", "account", "7", "amount", "13")
		s.expectIDs("2-0")
	},
	"Consume a list as a queue": func(s *stage) {
		server := s.startRedis()
		server.Do("RPUSH", "jobs", `{"job":1}`, `{"job":2}`)
		s.put("redis", redisHost, server.Addr)
		s.expectIDs("1", "2")
		server.WaitFor("empty lists", func() bool { return server.Do("DBSIZE") == int64(0) })
	},
}

var redisRecipeScenarios = scenarios{
	"Channel patterns (`PSUBSCRIBE`)": func(s *stage) {
		server := s.startRedis()
		s.put("redis", redisHost, server.Addr)
		publishToSubscriber(server, "PUBLISH", "orders.eu.west", `{"id":1}`)
		s.expectData(`{"region":"eu.west","order":{"id":1}}`)
	},
	"Sharded channels (`SSUBSCRIBE`)": func(s *stage) {
		first, second := redistest.StartCluster(s.t)
		s.put("redis", redisHost, first.Addr)
		publishToSubscriber(second, "SPUBLISH", "{a}.orders", "one")
		s.expectData("one")
		publishToSubscriber(first, "SPUBLISH", "{b}.orders", "two")
		s.expectData("two")
	},
	"Keyspace notifications": func(s *stage) {
		server := s.startRedis()
		server.Do("CONFIG", "SET", "notify-keyspace-events", "Ex")
		s.put("redis", redisHost, server.Addr)
		publishToSubscriber(server, "PUBLISH", "__keyevent@0__:expired", "42")
		server.Do("SET", "session:1", "x", "PX", 1)
		s.expectData("session:1")
	},
	"Sentinel": func(s *stage) {
		master := s.startRedis()
		sentinel := redistest.StartSentinel(s.t, "main", master)
		s.put("redis", `s1.example.com", "s2.example.com", "s3.example.com`, sentinel.Addr)
		publishToSubscriber(master, "PUBLISH", "orders", "one")
		s.expectData("one")
	},
}
