package redis

import "testing"

func TestMayCarryKeyEvents(t *testing.T) {
	t.Parallel()
	for c, want := range map[topic]bool{
		{modePubsub, "__keyevent@0__:expired"}: true, {modePubsub, "__keyspace@0__:a"}: true,
		{modePubsub, "*"}: false, {modeSharded, "__keyevent@0__:expired"}: false,
		{modePattern, "*"}: true, {modePattern, "*:expired"}: true, {modePattern, "__key*__:*"}: true,
		{modePattern, "__key?????@0__:a"}: true, {modePattern, "[_]_keyspace@*"}: true, {modePattern, `\__keyevent@0__:set`}: true,
		{modePattern, "news.*"}: false, {modePattern, "__key"}: false, {modePattern, `\*`}: false, {modePattern, `_\`}: false,
	} {
		if got := c.mayCarryKeyEvents(); got != want {
			t.Errorf("%v: got %v, want %v", c, got, want)
		}
	}
}
