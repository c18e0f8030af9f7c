package metrics

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/metrics/rates"
)

// maxResources is the number of resources for which one node exports series.
const maxResources = 1000

var (
	resourceLabels   = []string{"kind", "resource"}
	resourceCounters = [...]*prometheus.Desc{
		rates.Messages:   prometheus.NewDesc("drm_resource_messages_total", "Messages that the resource received in its current run.", resourceLabels, nil),
		rates.Deliveries: prometheus.NewDesc("drm_resource_deliveries_total", "Messages or events that the resource's sink or receiver accepted.", resourceLabels, nil),
		rates.Errors:     prometheus.NewDesc("drm_resource_errors_total", "The resource's failed attempts to connect, poll or deliver.", resourceLabels, nil),
	}
	resourceLastMessage = prometheus.NewDesc("drm_resource_last_message_timestamp_seconds",
		"Time of the resource's last message; 0 if its current run has had none.", resourceLabels, nil)
	resourcesOmitted = prometheus.NewDesc("drm_resource_metrics_omitted",
		"Resources that --resource-metrics selects, but that exceed the node's limit.", nil, nil)
)

// CheckResourcePatterns returns an error unless each pattern is KIND/ID, with the wildcards of path.Match.
func CheckResourcePatterns(patterns []string) error {
	for _, pattern := range patterns {
		kind, id, _ := strings.Cut(pattern, "/")
		if _, err := path.Match(pattern, ""); err != nil || kind == "" || id == "" || strings.Contains(id, "/") {
			return fmt.Errorf("%q is not a pattern of the form KIND/ID, such as websocket/trades or websocket/prod-*", pattern)
		}
	}
	return nil
}

// CollectResources exports series for each resource that runs here and matches a pattern. The returned callback must
// receive the node's events.
func CollectResources(registry prometheus.Registerer, patterns []string, counts *rates.Rates) (observe func(cluster.Event)) {
	c := &resourceCollector{patterns: patterns, counts: counts, running: map[cluster.Key]int{}}
	registerCollector(registry, c.collect, append(resourceCounters[:], resourceLastMessage, resourcesOmitted)...)
	return c.observe
}

// resourceCollector exports the per-resource series.
type resourceCollector struct {
	patterns []string
	counts   *rates.Rates
	mu       sync.Mutex
	running  map[cluster.Key]int // the index of the first pattern that matches
}

// observe tracks which of the selected resources are running on this node.
func (c *resourceCollector) observe(e cluster.Event) {
	if e.Type != cluster.Started && e.Type != cluster.Stopped || !slices.Contains(c.counts.MessageKinds, e.Key.Kind) {
		return
	}
	index := slices.IndexFunc(c.patterns, func(pattern string) bool {
		matches, _ := path.Match(pattern, e.Key.String()) // see CheckResourcePatterns
		return matches
	})
	c.mu.Lock()
	defer c.mu.Unlock()
	if e.Type == cluster.Started && index >= 0 {
		c.running[e.Key] = index
	} else {
		delete(c.running, e.Key)
	}
}

// collect emits the series. Above the limit, the resources of earlier patterns take precedence.
func (c *resourceCollector) collect(to chan<- prometheus.Metric) {
	c.mu.Lock()
	running := maps.Clone(c.running)
	c.mu.Unlock()
	keys := slices.SortedFunc(maps.Keys(running), cluster.Key.Compare)
	slices.SortStableFunc(keys, func(a, b cluster.Key) int { return running[a] - running[b] })
	to <- prometheus.MustNewConstMetric(resourcesOmitted, prometheus.GaugeValue, float64(max(0, len(keys)-maxResources)))
	for _, key := range keys[:min(len(keys), maxResources)] {
		totals, lastMillis := c.counts.Totals(key)
		for counter, desc := range resourceCounters {
			to <- prometheus.MustNewConstMetric(desc, prometheus.CounterValue, float64(totals[counter]), key.Kind, key.ID)
		}
		to <- prometheus.MustNewConstMetric(resourceLastMessage, prometheus.GaugeValue, float64(lastMillis)/1e3, key.Kind, key.ID)
	}
}
