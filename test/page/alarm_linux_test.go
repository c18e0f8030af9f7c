//go:build e2e

package page

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/drm-cluster/drm"
)

// countInPage returns how often the page's text has part.
func (b *tab) countInPage(part string) int {
	b.t.Helper()
	return strings.Count(evaluate[string](b, "document.body.innerText"), part)
}

// An open page shows an alarm in a banner and the polls that it stops as troubled, and repeats no long error.
func TestAlarmWhileThePageIsOpen(t *testing.T) {
	t.Parallel()
	etcd, nodes := newOutage(t)
	items := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `[{"id":"%d"}]`, time.Now().UnixNano())
	}))
	t.Cleanup(items.Close)
	for _, id := range []string{"p", "q", "r"} {
		spec := `{"url":"` + items.URL + `","interval":"1s","emit":"items","id":"data.id"}`
		if err := nodes.Put(t.Context(), "resources/http_poll/"+id, spec); err != nil {
			t.Fatal(err)
		}
	}
	a, err := nodes.Start(t.Context(), "a")
	if err != nil {
		t.Fatal(err)
	}
	b := openTab(t, "http://"+a.Address+"/", 1400, 900, "light")
	b.waitForText("All 6 resources are assigned.") // with trim/topics
	if left := evaluate[float64](b, `document.querySelector('header > b').getBoundingClientRect().left`); left < 12 {
		t.Errorf("the logo is %v pixels from the edge, want at least 12", left)
	}

	const banner = "etcd has raised the alarm NOSPACE"
	etcd.SetAlarm(t, pb.AlarmRequest_ACTIVATE, pb.AlarmType_NOSPACE)
	b.waitForText("3 are troubled")
	for _, view := range []string{"board", "timeline", "list", "node", "resource"} {
		evaluate[any](b, fmt.Sprintf("location.hash = '#/%s'", view+map[string]string{"node": "/a", "resource": "/http_poll/p"}[view]))
		b.waitFor(`document.querySelector('main').dataset.view == '` + view + `'`)
		b.saveScreenshot("alarm-" + view)
		if banners, errors := b.countInPage(banner), b.countInPage("database space exceeded"); banners != 1 || errors > 1 {
			t.Errorf("the view %s has %d banners and etcd's error %d times, want one banner and the error at most once", view, banners, errors)
		}
	}
	b.checkAccessibility()
	served := evaluate[string](b, `fetch('.', {headers: {Accept: 'text/html'}}).then(r => r.text())`)
	if !strings.Contains(served, `role="alert"><i`) || !strings.Contains(served, "<b>NOSPACE</b>") || strings.Contains(served, "space exceeded") {
		t.Errorf("got the HTML\n%s\nwant a visible banner, and rows without etcd's error", served)
	}

	evaluate[any](b, "location.hash = '#/board'")
	etcd.SetAlarm(t, pb.AlarmRequest_DEACTIVATE, pb.AlarmType_NOSPACE)
	b.waitFor(`document.querySelector('#alarm').hidden`)
}

func TestALongErrorIsListedOnce(t *testing.T) {
	t.Parallel()
	c, reason := newTestCluster(t), "the same "+strings.Repeat("very ", 30)+"long error"
	node := c.start(drm.Options{ID: "a"})
	c.put(map[string]string{"redis/one": `{"fails":"` + reason + `"}`, "redis/two": `{"fails":"` + reason + `"}`})
	b := openTab(t, node.url+"#/list", 1400, 900, "light")
	b.waitForText("same as redis/")
	served := evaluate[string](b, `fetch('.', {headers: {Accept: 'text/html'}}).then(r => r.text())`)
	if shown, sent := b.countInPage(reason), strings.Count(served, reason); shown != 1 || sent != 1 {
		t.Errorf("the list has the error %d times, and the served HTML %d times; want each once", shown, sent)
	}
}
