package polling

import (
	"fmt"
	"net/http"
	"testing"
	"time"
)

// Valid and malformed headers that request a delay.
func TestDelayHeaders(t *testing.T) {
	in := func(d time.Duration) string { return noon.Add(d).Format(http.TimeFormat) }
	for name, test := range map[string]struct {
		status int
		header http.Header
		want   time.Duration
	}{
		"nothing":                    {429, http.Header{}, 0},
		"seconds":                    {429, http.Header{"Retry-After": {"120"}}, 2 * time.Minute},
		"a date":                     {503, http.Header{"Retry-After": {in(time.Hour)}}, time.Hour},
		"a date in the past":         {429, http.Header{"Retry-After": {in(-time.Hour)}}, 0},
		"negative":                   {429, http.Header{"Retry-After": {"-5"}}, 0},
		"huge":                       {429, http.Header{"Retry-After": {"99999999999999999999"}}, 24 * time.Hour},
		"no number":                  {429, http.Header{"Retry-After": {"soon"}}, 0},
		"poll interval":              {304, http.Header{"X-Poll-Interval": {"300"}}, 5 * time.Minute},
		"poll interval, huge":        {200, http.Header{"X-Poll-Interval": {"1e300"}}, 24 * time.Hour},
		"poll interval, NaN":         {200, http.Header{"X-Poll-Interval": {"NaN"}}, 0},
		"used up, in seconds":        {200, http.Header{"X-Ratelimit-Remaining": {"0"}, "X-Ratelimit-Reset": {"90"}}, 90 * time.Second},
		"used up, as Unix time":      {200, http.Header{"X-Ratelimit-Remaining": {"0"}, "X-Ratelimit-Reset": {fmt.Sprint(noon.Unix() + 90)}}, 90 * time.Second},
		"used up, in milliseconds":   {429, http.Header{"X-Ratelimit-Reset": {fmt.Sprint(noon.UnixMilli() + 90_000)}}, 90 * time.Second},
		"used up, in the past":       {200, http.Header{"X-Ratelimit-Remaining": {"0"}, "X-Ratelimit-Reset": {fmt.Sprint(noon.Unix() - 90)}}, 0},
		"not used up":                {200, http.Header{"X-Ratelimit-Remaining": {"1"}, "X-Ratelimit-Reset": {"90"}}, 0},
		"fresh":                      {200, http.Header{"Cache-Control": {"public, max-age=600"}, "Age": {"100"}}, 500 * time.Second},
		"never to be kept":           {200, http.Header{"Cache-Control": {"max-age=600, no-store"}}, 0},
		"expires, by another clock":  {200, http.Header{"Date": {in(-time.Hour)}, "Expires": {in(-50 * time.Minute)}}, 10 * time.Minute},
		"expires, malformed":         {200, http.Header{"Expires": {"0"}}, 0},
		"max-age goes before expiry": {200, http.Header{"Cache-Control": {"max-age=5"}, "Expires": {in(time.Hour)}}, 5 * time.Second},
	} {
		s := Defaults()
		s.RespectCacheControl = true
		if got := s.requestedDelay(test.header, test.status, noon); got != test.want {
			t.Errorf("%s: %s; want %s", name, got, test.want)
		}
		s.RespectCacheControl = false
		if got := s.requestedDelay(test.header, test.status, noon); test.header["Retry-After"] == nil && (test.header["Cache-Control"] != nil || test.header["Expires"] != nil) && got != 0 {
			t.Errorf("%s: %s without respect_cache_control", name, got)
		}
	}
}
