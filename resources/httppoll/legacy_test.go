package httppoll

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strconv"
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
			s.setHandler(respondAs("text/plain; charset=ISO-8859-1", body))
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

// Release 0.7 guessed charsets, and overruled declared ones. Its state is made here by a spec with the charset that it
// chose. Whether or not the text is the same today, only what has changed since is delivered.
func TestUpgradeFromGuessedCharset(t *testing.T) {
	rig := newRig(t)
	for name, c := range map[string]struct{ format, contentType, body, guessed, charset string }{
		"guessed":     {"csv", "text/csv", "n\ncaf\xe9 1", "windows-1252", "windows-1252"},
		"table":       {"csv", "text/csv; charset=ISO-8859-1", "n\ncafé 1", "utf-8", ""},
		"corrected":   {"csv", "text/csv; charset=ISO-8859-1", "n\ncafé 1", "utf-8", "utf-8"},
		"json":        {"json", "application/json; charset=ISO-8859-1", `[{"n":"café 1"}]`, "utf-8", ""},
		"marked":      {"csv", "text/csv", byteOrderMark + "n\ncafé 1", "utf-8", "windows-1250"},
		"declaration": {"xml", "text/xml; charset=ISO-8859-1", "<?xml encoding='windows-1251'?><n>" + russian1251 + " 1</n>", "windows-1251", "windows-1251"},
	} {
		for i, fields := range []string{`, "emit": "changed"`, `, "emit": "items"`, `, "emit": "items", "id": "data.n"`} {
			id, s := fmt.Sprint(name, i), serve(t, respondAs(c.contentType, c.body))
			fields += `, "format": "` + c.format + `", "charset": `
			h := rig.startPoller(id, s.spec(t, fields+strconv.Quote(c.guessed)))
			if got := rig.pollData(h); len(got) != 1 {
				t.Fatalf("%s: got %v before the upgrade; want one message", id, got)
			}
			old := h.store.record
			old.Hashes, h.store.unsaved = hashVersion, true
			if err := h.store.saveRecord(old, nil); err != nil {
				t.Fatal(err)
			}
			for n, body := range []string{c.body, c.body, strings.Replace(c.body, " 1", " 2", 1)} {
				s.setHandler(respondAs(c.contentType, body))
				if got := rig.pollData(rig.startPoller(id, s.spec(t, fields+strconv.Quote(c.charset)))); len(got) != n/2 {
					t.Errorf("%s: poll %d delivered %v; want %d messages", id, n+1, got, n/2)
				}
			}
		}
	}
}
