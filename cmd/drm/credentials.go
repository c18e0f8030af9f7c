package main

import (
	"fmt"
	"os"
	"strings"

	"github.com/spf13/pflag"

	"github.com/drm-cluster/drm/internal/server"
	"github.com/drm-cluster/drm/internal/text"
)

// credentials are what a command shows to nodes that it calls over HTTP, and by what it knows them.
type credentials struct {
	server.Caller
	tokenFile string
}

func (c *credentials) define(f *pflag.FlagSet) {
	f.StringVar(&c.Token, "token", "", "what to show to nodes that ask for a token; others can read a command line, so better a variable or --token-file")
	f.StringVar(&c.tokenFile, "token-file", "", "file of that token")
	f.StringVar(&c.CAFile, "node-cacert", "", "file of the authorities that nodes' certificates are checked against, beside the system's; or of the certificate that all nodes share")
	f.StringVar(&c.CertFile, "node-cert", "", "file of the certificate to show to nodes")
	f.StringVar(&c.KeyFile, "node-key", "", "file of that certificate's key")
}

// caller returns what calls nodes.
func (c *credentials) caller() (*server.Caller, error) {
	if c.Token == "" && c.tokenFile != "" {
		token, err := os.ReadFile(c.tokenFile)
		if err != nil {
			return nil, exits(exitConfig, fmt.Errorf("read --token-file: %w", err))
		}
		c.Token = strings.TrimSpace(string(text.OrBytes(token)))
	}
	return server.NewCaller(c.Caller), nil
}
