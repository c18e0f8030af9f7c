package httppoll

import (
	"encoding/binary"
	"encoding/json"
	"os"
	"slices"
	"strings"
	"testing"
)

// The file has the records and the keys of the dedupe window that release 0.3 stored after polling each body.
func TestUpgradeDeliversNothingAgain(t *testing.T) {
	var cases map[string]struct {
		Fields json.RawMessage
		Body   string
		Record record
		Seen   []byte
	}
	file, err := os.ReadFile("testdata/state-69f4c37.json")
	if err == nil {
		err = json.Unmarshal(file, &cases)
	}
	if err != nil {
		t.Fatal(err)
	}
	rig := newRig(t)
	for id, c := range cases {
		s := serve(t, respondWith(""))
		spec := s.spec(t, strings.TrimSuffix(","+strings.Trim(string(c.Fields), "{}"), ","))
		h := rig.startPoller(id, spec)
		rig.pollData(h)
		var keys []uint64
		for key := range slices.Chunk(c.Seen, 8) {
			keys = append(keys, binary.BigEndian.Uint64(key))
		}
		c.Record.Asked, c.Record.Subject = h.store.record.Asked, h.store.record.Subject // they cover the server's port
		c.Record.Listing = listing{Count: len(keys), Overlaps: true}                    // new ids must not look like a gap
		if err := h.store.saveRecord(c.Record, keys); err != nil {
			t.Fatal(err)
		}
		for i, body := range []string{c.Body, c.Body, strings.Replace(c.Body, "1", "2", 1)} {
			s.setHandler(respondInCharset("ISO-8859-1", body))
			h = rig.startPoller(id, spec)
			if got := rig.pollData(h); len(got) != i/2 {
				t.Errorf("%s: poll %d delivered %v; want %d messages", id, i+1, got, i/2)
			}
			if i < 2 && h.store.record.Content != c.Record.Content {
				t.Errorf("%s: the content hash is %s; want %s, which a rollback needs", id, h.store.record.Content, c.Record.Content)
			}
		}
	}
}
