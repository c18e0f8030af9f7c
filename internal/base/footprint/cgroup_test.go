package footprint

import (
	"math"
	"testing"
	"testing/fstest"
)

func TestLowestMemoryHighOfTheAncestorsCounts(t *testing.T) {
	const (
		proc      = "22 1 0:20 / /proc rw - proc proc rw\n"
		whole     = proc + "30 25 0:26 / /sys/fs/cgroup rw,nosuid shared:9 - cgroup2 cgroup2 rw,nsdelegate\n"
		part      = proc + "30 25 0:26 /pods/a /sys/fs/cgroup ro - cgroup2 cgroup rw\n"
		version1  = proc + "30 25 0:26 / /sys/fs/cgroup rw - cgroup cgroup rw,memory\n"
		service   = "0::/system.slice/drm.service\n"
		unit, top = "system.slice/drm.service/", ""
		none      = math.MaxUint64
	)
	type limits = map[string]string // by directory
	for name, c := range map[string]struct {
		mounts, group string
		high          limits
		want          uint64
	}{
		"the unit":                    {whole, service, limits{unit: "300", "system.slice/": "max"}, 300},
		"its slice":                   {whole, service, limits{unit: "max", "system.slice/": "200"}, 200},
		"a lower slice":               {whole, service, limits{unit: "300", "system.slice/": "200"}, 200},
		"a higher slice":              {whole, service, limits{unit: "300", "system.slice/": "400"}, 300},
		"a unit without the file":     {whole, service, limits{"system.slice/": "200"}, 200},
		"another unit":                {whole, service, limits{unit: "max", "system.slice/etcd.service/": "100"}, none},
		"a namespace":                 {whole, "0::/\n", limits{top: "500"}, 500},
		"outside its namespace":       {whole, "0::/../b\n", limits{top: "500"}, none},
		"a mounted part":              {part, "0::/pods/a/drm\n", limits{top: "500", "drm/": "400"}, 400},
		"outside the mounted part":    {part, "0::/pods/ab\n", limits{top: "500"}, none},
		"beside a hierarchy of v1":    {whole, "10::/other\n" + service, limits{unit: "300"}, 300},
		"only v1":                     {version1, "4:memory:/system.slice/drm.service\n", limits{unit: "300"}, none},
		"a system that has no cgroup": {"", "", nil, none},
	} {
		root := fstest.MapFS{"proc/self/mountinfo": {Data: []byte(c.mounts)}, "proc/self/cgroup": {Data: []byte(c.group)}}
		for dir, high := range c.high {
			root["sys/fs/cgroup/"+dir+"memory.high"] = &fstest.MapFile{Data: []byte(high + "\n")}
		}
		if got := readMemoryHigh(root); got != c.want {
			t.Errorf("%s: want %d, got %d", name, c.want, got)
		}
	}
}

func TestSystemLimitFollowsMemoryHigh(t *testing.T) {
	root := fstest.MapFS{
		"proc/self/mountinfo":       {Data: []byte("30 25 0:26 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n")},
		"proc/self/cgroup":          {Data: []byte("0::/\n")},
		"sys/fs/cgroup/memory.high": {Data: []byte("10485760\n")},
	}
	if got := readSystemLimitIn(root); got != 9*mib {
		t.Errorf("want nine tenths of 10 MiB, got %d bytes", got)
	}
}
