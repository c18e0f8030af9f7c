package drmtest

import (
	"testing"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/lease"
)

func TestListHonoursRange(t *testing.T) {
	Run(t, func(t *testing.T, c *Cluster) {
		l := c.Start("a", nil).link
		c.memory.Put("y/a", "0")
		c.memory.Put("x/b", "1")
		at := c.memory.Put("x/a", "2")
		c.memory.Put("x/a", "3")
		c.memory.Put("x/a", "4")
		c.memory.Delete("x/b")
		c.memory.Delete("y/a")
		c.memory.Put("x/c", "5")
		for r, want := range map[lease.Range]string{
			{Below: "x/"}:                 "x/a=4 x/c=5 ",
			{Below: "x/", KeysOnly: true}: "x/a= x/c= ",
			{Below: "x/", At: at}:         "x/a=2 x/b=1 ",
			{Below: "x/", At: at + 100}:   "",
		} {
			got := ""
			err := l.List(t.Context(), r, func(b cluster.Batch) error {
				for _, record := range b.Records {
					got += record.Path + "=" + string(record.Value) + " "
				}
				return nil
			})
			if got != want || (err != nil) != (want == "") {
				t.Errorf("%+v: got %q, %v; want %q", r, got, err, want)
			}
		}
	})
}
