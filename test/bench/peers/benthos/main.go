// Command benthos is the engine of Redpanda Connect and Bento, with only its pure and io components. test/bench runs it
// beside drm's feeds. It reconnects, retries and applies backpressure, but has no envelope, failover or stored position.
// The peers are a separate module so that drm doesn't depend on them.
package main

import (
	"context"

	_ "github.com/redpanda-data/benthos/v4/public/components/io"
	_ "github.com/redpanda-data/benthos/v4/public/components/pure"
	"github.com/redpanda-data/benthos/v4/public/service"
)

func main() { service.RunCLI(context.Background()) }
