package certs

import (
	"bytes"
	"crypto/x509"
	"encoding/binary"
	"encoding/pem"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/drm-cluster/drm/internal/testing/certtest"
)

// Every certificate in a file is read, regardless of the file's encoding and line endings.
func TestAsSaved(t *testing.T) {
	server := httptest.NewTLSServer(nil)
	defer server.Close()
	pair := server.TLS.Certificates[0]
	key, err := x509.MarshalPKCS8PrivateKey(pair.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	files := map[string][]byte{
		"cert": pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: pair.Certificate[0]}),
		"key":  pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}),
	}
	for how, save := range map[string]func([]byte) []byte{
		"as it is": func(b []byte) []byte { return b },
		"mark":     func(b []byte) []byte { return append([]byte("\ufeff"), b...) },
		"crlf":     func(b []byte) []byte { return bytes.ReplaceAll(b, []byte("\n"), []byte("\r\n")) },
		"utf-16": func(b []byte) []byte {
			wide, _ := binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune("\ufeff"+string(b))))
			return wide
		},
	} {
		dir := t.TempDir()
		for name, b := range files {
			if err := os.WriteFile(dir+"/"+name, save(b), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if got, err := LoadPair(dir+"/cert", dir+"/key"); err != nil || !got.Leaf.Equal(server.Certificate()) {
			t.Errorf("%s: %v", how, err)
		}
		pool, want := x509.NewCertPool(), x509.NewCertPool()
		want.AddCert(server.Certificate())
		if err := AddFile(pool, dir+"/cert"); err != nil || !pool.Equal(want) {
			t.Errorf("%s: %v", how, err)
		}
	}
}

// samples returns two certificates and the key of the first.
func samples(t testing.TB) (a, b, key string) {
	t.Helper()
	ca := certtest.New(t, t.TempDir())
	ca.Leaf("a")
	read := func(path string) string {
		data, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return string(data)
	}
	return read(ca.Cert("a")), read(ca.Cert("ca")), read(ca.Key("a"))
}

func TestConcatenatedFiles(t *testing.T) {
	a, b, key := samples(t)
	want := x509.NewCertPool()
	want.AppendCertsFromPEM([]byte(a + b))
	for name, file := range map[string]string{
		"no newline":     strings.TrimSpace(a) + b,
		"two marks":      "\ufeff" + a + "\ufeff" + b,
		"half in UTF-16": a + "\xff\xfe" + strings.Join(strings.Split(b, ""), "\x00") + "\x00",
		"indented":       a + strings.ReplaceAll("\n"+b, "\n", "\n  "),
		"one line":       strings.ReplaceAll(a+b, "\n", " "),
		"glued comment":  strings.TrimSpace(a) + "# Issuer: ca\n" + b,
		"commented out":  a + b + strings.ReplaceAll("\n"+b, "\n", "\n# "),
		"with a key":     a + key + "subject=ca\n" + b,
	} {
		pool := x509.NewCertPool()
		if err := AddPEM(pool, "ca.pem", []byte(file)); err != nil || !pool.Equal(want) {
			t.Errorf("%s: a CA is lost: %v", name, err)
		}
		if pair, err := ParsePair([]byte(file), []byte(strings.TrimSpace(a)+key)); err != nil || len(pair.Certificate) != 2 {
			t.Errorf("%s: a chain of %d: %v", name, len(pair.Certificate), err)
		}
	}
}

func TestDamagedFiles(t *testing.T) {
	a, b, _ := samples(t)
	der, _ := pem.Decode([]byte(b))
	for _, c := range []struct{ file, want string }{
		{a[:200] + b, "number 1"},
		{a + b[:200], "number 2"},
		{a + b[1:], "number 2"},
		{a + b[:100] + "!" + b[100:], "number 2"},
		{a + b[:100] + b[104:], "block 2: x509"},
		{a + strings.ReplaceAll(b, "CERTIFICATE", "TRUSTED CERTIFICATE"), "convert it"},
		{a + string(der.Bytes), "DER"},
		{"", "no PEM certificate"},
	} {
		if err := AddPEM(x509.NewCertPool(), "ca.pem", []byte(c.file)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("got %v, want %q", err, c.want)
		}
	}
}

// With any text between two certificates, either both are read or there is an error.
func FuzzDecode(f *testing.F) {
	const block = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----"
	f.Add("")
	f.Add("-----BEGIN X-----")
	f.Fuzz(func(t *testing.T, between string) {
		if blocks, err := decode([]byte(block + between + block)); err == nil && len(blocks) < 2 {
			t.Errorf("%d blocks and no error", len(blocks))
		}
	})
}
