//go:build linux

package campaign

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
)

// lossyVariable names the file that turns testdata/lossy on.
const lossyVariable = "CAMPAIGN_LOSSY"

// lossyConnections links testdata/lossy into drm.
var lossyConnections = []edit{
	{"cmd/drm/etcd.go", "import (\n", "import (\n	\"github.com/drm-cluster/drm/test/campaign/testdata/lossy\"\n"},
	{"cmd/drm/etcd.go", "	return cfg, cfg.Validate()\n", "	cfg.DialOptions = lossy.DialOptions()\n	return cfg, cfg.Validate()\n"},
}

func (c *campaign) lossyPath() string { return filepath.Join(c.dir, "lost-responses") }

// loseResponses makes nodes and lock contenders lose the responses to applied writes. The polls fail until a node has
// recorded that, so their holders have stored statuses without knowing it, which the reports would show.
func loseResponses(c *campaign, f injection, _ *rand.Rand) (func() error, error) {
	if err := os.WriteFile(c.lossyPath(), nil, 0o600); err != nil {
		return nil, err
	}
	countLost := func(kind string) int {
		text, _ := os.ReadFile(c.lossyPath()) // a missing file shows as no effect
		return strings.Count(string(text), kind)
	}
	c.polls.failing.Store(true)
	if !c.awaitCondition(c.scaleLimit(slack), func() bool { return countLost("status") > 0 }) {
		c.reportNoEffect(f.name, "no node has written the status of a poll")
	}
	c.polls.failing.Store(false)
	return func() error {
		c.logf("responses were lost to %d writes of statuses and %d other writes", countLost("status"), countLost("other"))
		return os.Remove(c.lossyPath())
	}, nil
}
