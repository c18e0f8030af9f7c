package command

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/drm-cluster/drm/internal/control/cron"
)

func TestWarnOfIgnoredZone(t *testing.T) {
	for _, c := range []struct{ tz, cronTZ, expression, want string }{
		{"Europe/Berlin", "", "0 3 * * *", " TZ=Europe/Berlin"},
		{"UTC", "Asia/Tokyo", "@daily", " CRON_TZ=Asia/Tokyo"},
		{"", "", "@daily", ""},
		{":Etc/UTC", "", "@daily", ""},
		{"Europe/Berlin", "", "CRON_TZ=UTC @daily", ""},
		{"Europe/Berlin", "", "@every 1h", ""},
	} {
		t.Setenv("TZ", c.tz)
		t.Setenv("CRON_TZ", c.cronTZ)
		expression, err := cron.Parse(c.expression)
		if err != nil {
			t.Fatal(err)
		}
		var log strings.Builder
		warnOfIgnoredZone(slog.New(slog.NewTextHandler(&log, nil)), expression)
		if !strings.Contains(log.String(), c.want) || c.want == "" && log.Len() > 0 {
			t.Errorf("%+v: the log is %q", c, &log)
		}
	}
}
