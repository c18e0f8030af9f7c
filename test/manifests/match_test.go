package manifests

import (
	"cmp"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// pod is the pod template of a workload.
type pod struct {
	id           string // of the workload
	labels, spec any
	container    any // drm or etcd
}

func podsOf(all object) map[string]pod {
	pods := map[string]pod{}
	for id, o := range all {
		if template := cmp.Or(get(o, "spec.template"), get(o, "spec.jobTemplate.spec.template")); template != nil {
			containers := slices.Concat(list(template, "spec.initContainers"), list(template, "spec.containers"))
			pods[id] = pod{id, get(template, "metadata.labels"), get(template, "spec"), containers[0]}
		}
	}
	return pods
}

func (p pod) env(name string) string { return text(named(list(p.container, "env"), name), "value") }

// etcdSetting returns a setting of the pod's etcd client, which is drm or etcdctl.
func (p pod) etcdSetting(name string) string {
	return cmp.Or(p.env("DRM_"+name), p.env("ETCDCTL_"+name))
}

// port resolves the name of a port. It returns a number, or an unknown name, unchanged.
func (p pod) port(name string) string {
	return cmp.Or(text(named(list(p.container, "ports"), name), "containerPort"), name)
}

// listeners returns the scheme of each port at which other pods can reach the process.
func (p pod) listeners() map[string]string {
	schemes := map[string]string{}
	for _, name := range []string{"DRM_LISTEN", "DRM_METRICS_LISTEN", "ETCD_LISTEN_CLIENT_URLS", "ETCD_LISTEN_PEER_URLS", "ETCD_LISTEN_METRICS_URLS"} {
		scheme, host, port := splitURL(p.env(name))
		if name == "DRM_LISTEN" && p.env("DRM_LISTEN_CERT") != "" {
			scheme = "https"
		}
		if port != "" && host != "127.0.0.1" {
			schemes[port] = scheme
		}
	}
	return schemes
}

func splitURL(url string) (scheme, host, port string) {
	scheme, address, found := strings.Cut(url, "://")
	if !found {
		scheme, address = "http", url
	}
	host, port, _ = strings.Cut(address, ":")
	return scheme, host, port
}

// selects reports whether labels has all pairs of selector.
func selects(selector, labels any) bool {
	want, _ := selector.(object)
	have, _ := labels.(object)
	for key, value := range want {
		if have[key] != value {
			return false
		}
	}
	return true
}

// prometheus is a pod in another namespace.
var prometheus = pod{id: "Prometheus"}

// isAllowed reports whether the NetworkPolicies allow a connection at both of its ends.
func isAllowed(all object, from, to pod, port string) bool {
	allows := func(direction, peers string, own, peer pod) bool {
		isPort := func(p any) bool { return to.port(text(p, "port")) == port }
		isPeer := func(p any) bool {
			inScope := get(p, "namespaceSelector") != nil || get(p, "podSelector") != nil && peer.id != prometheus.id
			return inScope && selects(get(p, "podSelector.matchLabels"), peer.labels)
		}
		isolated := false
		for _, policy := range all {
			if !slices.Contains(list(policy, "spec.policyTypes"), any(direction)) || !selects(get(policy, "spec.podSelector.matchLabels"), own.labels) {
				continue
			}
			isolated = true
			for _, rule := range list(policy, "spec."+strings.ToLower(direction)) {
				if slices.ContainsFunc(list(rule, "ports"), isPort) && slices.ContainsFunc(list(rule, peers), isPeer) {
					return true
				}
			}
		}
		return !isolated
	}
	return allows("Egress", "to", from, to) && allows("Ingress", "from", to, from)
}

func checkConnection(t *testing.T, all object, from, to pod, scheme, port string) {
	t.Helper()
	if served := to.listeners()[port]; served != scheme {
		t.Errorf("%s speaks %s to port %s of %s, which serves %q", from.id, scheme, port, to.id, served)
	}
	if !isAllowed(all, from, to, port) {
		t.Errorf("a NetworkPolicy keeps %s from port %s of %s", from.id, port, to.id)
	}
}

func TestEachSelectorFindsOneWorkload(t *testing.T) {
	forEachVariant(t, func(t *testing.T, dir string) {
		all := render(t, dir)
		for id, o := range all {
			selectors := []any{cmp.Or(get(o, "spec.selector.matchLabels"), get(o, "spec.selector"), get(o, "spec.podSelector.matchLabels"))}
			if selectors[0] == nil || strings.Contains(id, "Monitor/") {
				continue
			}
			for _, spread := range list(o, "spec.template.spec.topologySpreadConstraints") {
				selectors = append(selectors, get(spread, "labelSelector.matchLabels"))
			}
			for _, selector := range selectors {
				var found []string
				for _, p := range podsOf(all) {
					if !selects(selector, p.labels) {
						continue
					}
					found = append(found, path.Base(p.id))
					for _, port := range list(o, "spec.ports") {
						if p.listeners()[p.port(cmp.Or(text(port, "targetPort"), text(port, "port")))] == "" {
							t.Errorf("%s has the port %v, at which %s doesn't listen", id, port, p.id)
						}
					}
				}
				if !slices.Equal(found, []string{strings.TrimSuffix(path.Base(id), "-page")}) {
					t.Errorf("%s selects the pods of %v with %v", id, found, selector)
				}
			}
		}
	})
}

func TestPodsReachEtcdAndEachOther(t *testing.T) {
	forEachVariant(t, func(t *testing.T, dir string) {
		all := render(t, dir)
		pods, set := podsOf(all), all["StatefulSet/etcd"]
		etcd, nodes, service := pods["StatefulSet/etcd"], pods["Deployment/drm"], text(set, "spec.serviceName")
		if text(all["Service/"+service], "spec.clusterIP") != "None" {
			t.Errorf("etcd has no headless Service %q", service)
		}
		hosts := []string{"$(ETCD_NAME)." + service}
		for i := range get(set, "spec.replicas").(int) {
			hosts = append(hosts, fmt.Sprintf("etcd-%d.%s", i, service))
		}
		for _, p := range pods {
			urls := p.etcdSetting("ENDPOINTS") + "," + etcd.env("ETCD_ADVERTISE_CLIENT_URLS") // nodes also use what members publish
			if p.id == etcd.id {
				urls = p.env("ETCD_INITIAL_CLUSTER") + "," + p.env("ETCD_INITIAL_ADVERTISE_PEER_URLS")
			} else if etcd.env("ETCD_CLIENT_CERT_AUTH") == "true" && (p.etcdSetting("CERT") == "" || p.etcdSetting("KEY") == "" || p.etcdSetting("CACERT") == "") {
				t.Errorf("%s lacks certificates for etcd", p.id)
			}
			for url := range strings.SplitSeq(urls, ",") {
				scheme, host, port := splitURL(url[strings.Index(url, "=")+1:])
				if !slices.Contains(hosts, host) {
					t.Errorf("%s names %q, which is no member of etcd", p.id, host)
				}
				checkConnection(t, all, p, etcd, scheme, port)
			}
		}
		if _, _, port := splitURL(nodes.env("DRM_LISTEN")); !isAllowed(all, nodes, nodes, port) {
			t.Error("a NetworkPolicy keeps the nodes from each other")
		}
		if isAllowed(all, pod{}, etcd, etcd.port("client")) || isAllowed(all, nodes, etcd, etcd.port("peer")) {
			t.Error("etcd's NetworkPolicy admits too many pods")
		}
	})
}

// While etcd is down no node is ready. The page's Service must keep its endpoints then, and that of the API must not.
func TestThePageOutlastsEtcd(t *testing.T) {
	forEachVariant(t, func(t *testing.T, dir string) {
		all := render(t, dir)
		nodes := podsOf(all)["Deployment/drm"]
		for service, want := range map[string]string{"drm": "", "drm-page": "true"} {
			if got := text(all["Service/"+service], "spec.publishNotReadyAddresses"); got != want {
				t.Errorf("publishNotReadyAddresses of %s is %q, want %q", service, got, want)
			}
			if hosts := nodes.env("DRM_ALLOW_HOST"); !slices.Contains(strings.Split(hosts, ","), service) {
				t.Errorf("the nodes allow the hosts %s, want %s too", hosts, service)
			}
		}
		if wait, probe := nodes.env("DRM_WAIT_FOR_ETCD"), text(nodes.container, "readinessProbe.httpGet.path"); wait != "forever" || probe != "/readyz" {
			t.Errorf("the nodes wait %q for etcd and have the readiness probe %q, want forever and /readyz", wait, probe)
		}
	})
}

func TestEachNodeIsScrapedOnce(t *testing.T) {
	forEachVariant(t, func(t *testing.T, dir string) {
		all := render(t, dir)
		for _, p := range podsOf(all) {
			scrapes := 0
			scrape := func(endpoint any, port string) {
				scrapes++
				if text(endpoint, "honorLabels") != "true" {
					t.Errorf("%s: want honorLabels, which keeps the label endpoint for DrmEtcdMemberLost; got %v", p.id, endpoint)
				}
				checkConnection(t, all, prometheus, p, cmp.Or(text(endpoint, "scheme"), "http"), p.port(port))
			}
			for _, monitor := range read(t, dir, "monitor.yaml") {
				selector := get(monitor, "spec.selector.matchLabels")
				for _, e := range list(monitor, "spec.podMetricsEndpoints") {
					if selects(selector, p.labels) {
						scrape(e, text(e, "port"))
					}
				}
				for _, e := range list(monitor, "spec.endpoints") {
					for _, s := range all {
						if text(s, "kind") == "Service" && selects(selector, get(s, "metadata.labels")) && selects(get(s, "spec.selector"), p.labels) {
							scrape(e, text(named(list(s, "spec.ports"), text(e, "port")), "targetPort"))
						}
					}
				}
			}
			if isNode := slices.Contains(list(p.container, "args"), "run"); isNode != (scrapes == 1) {
				t.Errorf("%s is scraped %d times", p.id, scrapes)
			}
		}
	})
}

func TestProbesPathsAndVariablesResolve(t *testing.T) {
	reference := regexp.MustCompile(`\$\((\w+)\)`)
	forEachVariant(t, func(t *testing.T, dir string) {
		for _, p := range podsOf(render(t, dir)) {
			for _, name := range []string{"startupProbe", "livenessProbe", "readinessProbe"} {
				probe := get(p.container, name+".httpGet")
				if probe != nil && !strings.EqualFold(p.listeners()[p.port(text(probe, "port"))], cmp.Or(text(probe, "scheme"), "http")) {
					t.Errorf("%s: no listener matches the %s %v", p.id, name, probe)
				}
			}
			values, env := slices.Clone(list(p.container, "args")), list(p.container, "env")
			for i, variable := range env {
				values = append(values, text(variable, "value"))
				for _, used := range reference.FindAllStringSubmatch(text(variable, "value"), -1) {
					if named(env[:i], used[1]) == nil {
						t.Errorf("%s: %s is used before its definition", p.id, used[0])
					}
				}
			}
			for _, value := range values {
				isMount := func(mount any) bool {
					name := text(mount, "name")
					return strings.HasPrefix(value.(string)+"/", text(mount, "mountPath")+"/") &&
						(named(list(p.spec, "volumes"), name) != nil || name == "data") // etcd's volume is a claim
				}
				if path.IsAbs(value.(string)) && !slices.ContainsFunc(list(p.container, "volumeMounts"), isMount) {
					t.Errorf("%s: no volume is mounted for %s", p.id, value)
				}
			}
		}
	})
}

// A node sizes its buffers by its container's limit. A GOMEMLIMIT would not follow an overlay that changes that.
func TestNodesKnowTheirMemoryLimit(t *testing.T) {
	forEachVariant(t, func(t *testing.T, dir string) {
		for _, p := range podsOf(render(t, dir)) {
			if !slices.Contains(list(p.container, "args"), "run") {
				continue
			}
			if limit, own := text(p.container, "resources.limits.memory"), p.env("GOMEMLIMIT"); limit == "" || own != "" {
				t.Errorf("%s: want limits.memory and no GOMEMLIMIT, got %q and %q", p.id, limit, own)
			}
		}
	})
}
