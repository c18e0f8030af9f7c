package specs

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Formatting, logging and marshaling never reveal a secret.
func TestSecretsAreNotPrinted(t *testing.T) {
	s := Literal("hush")
	var log strings.Builder
	slog.New(slog.NewTextHandler(&log, nil)).Info("m", "key", s, "headers", map[string]Secret{"A": s})
	encoded, err := json.Marshal(map[string]any{"a": s, "b": &s, "c": map[string]Secret{"A": s}})
	if err != nil {
		t.Fatal(err)
	}
	for _, text := range []string{log.String(), string(encoded), fmt.Sprint(s), fmt.Sprintf("%+v %#v %q %x", s, s, s, s), fmt.Sprintf("%+v %#v", map[string]Secret{"A": s}, &struct{ S Secret }{s})} {
		if strings.Contains(text, "hush") || strings.Contains(text, "68757368") {
			t.Errorf("printed as %s", text)
		}
	}
}

// References are resolved on every use, so a rotated secret takes effect immediately.
func TestSecretsAreReadAtEachUse(t *testing.T) {
	resetPolicy(t)
	AllowAll()
	path := filepath.Join(t.TempDir(), "token")
	var file, env Secret
	if err := json.Unmarshal(fmt.Appendf(nil, `{"from_file": %q}`, path), &file); err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal([]byte(`{"from_env": "SECRET_OF_TEST"}`), &env); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"one", "two"} {
		if err := os.WriteFile(path, []byte(want+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		t.Setenv("SECRET_OF_TEST", want)
		for _, s := range []Secret{file, env} {
			if got, err := s.Read(); err != nil || got != want {
				t.Errorf("%s: read %q, %v; want %q", s, got, err, want)
			}
		}
	}
	// UTF-16 with a byte order mark, as Windows editors save it.
	if err := os.WriteFile(path, []byte("\xff\xfeh\x00u\x00s\x00h\x00\r\x00\n\x00"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := file.Read(); err != nil || got != "hush" {
		t.Errorf("of a file in UTF-16: %q, %v", got, err)
	}
	if err := os.WriteFile(path, make([]byte, maxSecretBytes+1), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := file.Read(); err == nil || !strings.Contains(err.Error(), "is it the right file?") {
		t.Errorf("error %v", err)
	}
}

// A secret file may be UTF-8, UTF-16 with a byte order mark, or binary. Empty files and other UTF-16 are errors.
func TestSecretFilesAsSaved(t *testing.T) {
	resetPolicy(t)
	AllowAll()
	path := filepath.Join(t.TempDir(), "token")
	var s Secret
	if err := s.UnmarshalJSON([]byte(`{"from_file": "` + path + `"}`)); err != nil {
		t.Fatal(err)
	}
	for held, want := range map[string]string{
		"\xef\xbb\xbftok\r\n": "tok", "\xff\xfet\x00o\x00k\x00\r\x00\n\x00": "tok", "tok\n": "tok", "\x01\xff\x02": "\x01\xff\x02",
		"": "is empty", "\n": "is empty", "t\x00o\x00k\x00": "UTF-16 without a byte order mark",
	} {
		if err := os.WriteFile(path, []byte(held), 0o600); err != nil {
			t.Fatal(err)
		}
		got, err := s.Read()
		if got != want && (err == nil || !strings.Contains(err.Error(), path+" "+want) && !strings.Contains(err.Error(), want)) {
			t.Errorf("%q is read as %q, %v; want %q", held, got, err, want)
		}
	}
	t.Setenv("EMPTY_OF_TEST", "")
	if err := s.UnmarshalJSON([]byte(`{"from_env": "EMPTY_OF_TEST"}`)); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Read(); err == nil || !strings.Contains(err.Error(), "is empty") {
		t.Errorf("an empty variable: %v", err)
	}
}
