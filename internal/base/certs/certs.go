// Package certs reads PEM certificates and keys, and reloads them when their files change. Unlike crypto/tls and
// crypto/x509, which skip a block that they can't decode, it reads every block of a concatenated file or returns an
// error that names the block.
package certs

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
)

// ErrRefused matches the errors of connections that failed because one side refused the other's certificate.
var ErrRefused = errors.New("a certificate was refused")

var (
	// toASCII removes byte order marks and the zero bytes of UTF-16: each part of a file may have its own encoding.
	toASCII  = strings.NewReplacer("\x00", "", "\ufeff", "", "\xff\xfe", "", "\xfe\xff", "", "\r", "\n")
	boundary = regexp.MustCompile(`-----(BEGIN|END) [A-Z0-9 ]+-----`)
)

// decode returns all blocks of data. It ignores indentation, lines that begin with #, and text between blocks.
func decode(data []byte) (blocks []*pem.Block, err error) {
	var clean strings.Builder
	for line := range strings.Lines(toASCII.Replace(string(data))) {
		if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
			clean.WriteString(line + "\n")
		}
	}
	text := clean.String()
	if strings.Contains(text, "\x30\x82") { // the start of a DER sequence, and invalid in UTF-8
		return nil, errors.New("holds binary data (DER); convert it to PEM with: openssl x509 -inform der")
	}
	for marks := boundary.FindAllStringIndex(text, -1); len(marks) > 0; marks = marks[2:] {
		var block *pem.Block
		if len(marks) > 1 {
			begin, end := marks[0], marks[1]
			block, _ = pem.Decode(fmt.Appendf(nil, "%s\n%s\n%s\n", text[begin[0]:begin[1]], strings.TrimSpace(text[begin[1]:end[0]]), text[end[0]:end[1]]))
		}
		if block == nil {
			return nil, fmt.Errorf("has a truncated or damaged PEM block (number %d); replace or remove that block", len(blocks)+1)
		}
		blocks = append(blocks, block)
	}
	return blocks, nil
}

// Parse returns the certificates in data, at least one. Errors name file.
func Parse(file string, data []byte) (all []*x509.Certificate, err error) {
	blocks, err := decode(data)
	if err != nil {
		return nil, fmt.Errorf("%s %w", file, err)
	}
	for i, block := range blocks {
		switch block.Type {
		case "TRUSTED CERTIFICATE", "X509 CERTIFICATE", "PKCS7":
			return nil, fmt.Errorf("%s: PEM block %d is of type %s; convert it to CERTIFICATE with openssl", file, i+1, block.Type)
		case "CERTIFICATE":
			cert, err := x509.ParseCertificate(block.Bytes)
			if err == nil {
				all = append(all, cert)
			} else if !strings.Contains(err.Error(), "negative serial number") { // older system bundles have such a root
				return nil, fmt.Errorf("%s: PEM block %d: %w; replace or remove that block", file, i+1, err)
			}
		}
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("%s holds no PEM certificate", file)
	}
	return all, nil
}

// PrivateKey returns the first private key in data, as a well-formed PEM block.
func PrivateKey(data []byte) ([]byte, error) {
	blocks, err := decode(data)
	if err != nil {
		return nil, fmt.Errorf("the key file %w", err)
	}
	for _, block := range blocks {
		if strings.HasSuffix(block.Type, "PRIVATE KEY") {
			return pem.EncodeToMemory(block), nil
		}
	}
	return nil, errors.New("the key file holds no PEM private key")
}

// LoadPair reads a certificate chain and its key.
func LoadPair(certFile, keyFile string) (tls.Certificate, error) {
	cert, err := os.ReadFile(certFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := os.ReadFile(keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	return ParsePair(cert, key)
}

// ParsePair is LoadPair for the contents of the files.
func ParsePair(cert, key []byte) (tls.Certificate, error) {
	blocks, err := decode(cert)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("the certificate file %w", err)
	}
	if key, err = PrivateKey(key); err != nil {
		return tls.Certificate{}, err
	}
	var chain bytes.Buffer
	for _, block := range blocks {
		chain.Write(pem.EncodeToMemory(block))
	}
	return tls.X509KeyPair(chain.Bytes(), key)
}

// AddFile reads CA certificates into a pool.
func AddFile(to *x509.CertPool, file string) error {
	data, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	return AddPEM(to, file, data)
}

// AddPEM is AddFile for data that has been read from file.
func AddPEM(to *x509.CertPool, file string, data []byte) error {
	all, err := Parse(file, data)
	for _, cert := range all {
		// Unlike AddCert, this keeps only the DER until the certificate is needed.
		to.AppendCertsFromPEM(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Raw}))
	}
	return err
}

// ReadFile returns the certificates in a file, at least one.
func ReadFile(file string) ([]*x509.Certificate, error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	return Parse(file, data)
}

// ParseChain returns the valid certificates of pair, the leaf first.
func ParseChain(pair tls.Certificate) (chain []*x509.Certificate) {
	for _, der := range pair.Certificate {
		if cert, err := x509.ParseCertificate(der); err == nil {
			chain = append(chain, cert)
		}
	}
	return chain
}
