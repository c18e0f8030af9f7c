//go:build linux

package main

import (
	"context"
	"os"

	"github.com/drm-cluster/drm/internal/testing/ports"
	"github.com/drm-cluster/drm/internal/testing/postgrestest"
)

// startPostgres starts a server, and returns its URL once it is ready.
func (c *contestant) startPostgres(ctx context.Context) (url string, err error) {
	address, release, err := ports.Reserve("127.0.0.1")
	if err != nil {
		return "", err
	}
	c.onClose(release)
	server, err := postgrestest.Create(ctx, address)
	if err != nil {
		return "", err
	}
	c.onClose(func() { _ = os.RemoveAll(server.Cmd.Dir) })
	pid, err := c.startProcess(server.Cmd, server.Cmd.SysProcAttr.Credential, postgrestest.StopSignal)
	if err != nil {
		return "", err
	}
	c.storePIDs = append(c.storePIDs, pid)
	return server.URL, waitFor(ctx, "the server", func() (bool, error) { return server.IsReady(ctx), nil })
}
