package sink

import (
	"strings"
	"testing"
)

// Braces that are not a placeholder form a hash tag. A tag around a placeholder differs for each resource. A misspelled
// placeholder is an error.
func TestRedisHashTags(t *testing.T) {
	message := Message{Source: "drm/redis/a"}
	for name, want := range map[string]string{"{user1}.feed": "{user1}.feed", "{{id}}.feed": "{a}.feed", "{x}.{kind}.{id}": "{x}.redis.a"} {
		parsed, _ := parseName(name, keySyntax)
		if got, _ := parsed.expand(message); got != want || checkTaggedName("stream", name) != nil {
			t.Errorf("%s becomes %s (%v), want %s", name, got, checkTaggedName("stream", name), want)
		}
	}
	if err := checkTaggedName("stream", "feed.{ID}"); err == nil || !strings.HasSuffix(err.Error(), "stream has {ID}; write {id}") {
		t.Errorf("error %v", err)
	}
}
