//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/drm-cluster/drm/internal/testing/ports"
)

// findPostgres returns the directory of PostgreSQL's server programs. Debian's packages don't put them on PATH.
func findPostgres() (string, error) {
	if program, err := exec.LookPath("initdb"); err == nil {
		program, err = filepath.EvalSymlinks(program)
		return filepath.Dir(program), err
	}
	if found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb"); found != nil {
		return filepath.Dir(found[len(found)-1]), nil
	}
	return "", errors.New("initdb is not on PATH; install PostgreSQL's server, or choose other parts with -only")
}

// startPostgres starts a server with the default settings, which include synchronous commit, and returns its URL once
// it is ready.
func (c *contestant) startPostgres(ctx context.Context) (url string, err error) {
	bin, err := findPostgres()
	if err != nil {
		return "", err
	}
	data, err := os.MkdirTemp("", "drm-bench-postgres-") // another user couldn't enter c.dir
	if err != nil {
		return "", err
	}
	c.onClose(func() { _ = os.RemoveAll(data) })
	var user *syscall.Credential
	if os.Getuid() == 0 { // PostgreSQL refuses to run as root
		const nobody = 65534
		user = &syscall.Credential{Uid: nobody, Gid: nobody}
		if err := os.Chown(data, nobody, nobody); err != nil {
			return "", err
		}
	}
	create := exec.CommandContext(ctx, filepath.Join(bin, "initdb"), "-D", data, "-U", "bench", "-A", "trust", "--no-sync", "--no-locale", "-E", "UTF8")
	create.Dir, create.SysProcAttr = data, &syscall.SysProcAttr{Credential: user}
	if out, err := create.CombinedOutput(); err != nil {
		return "", fmt.Errorf("initdb: %w\n%s", err, out)
	}
	address, release, err := ports.Reserve("127.0.0.1")
	if err != nil {
		return "", err
	}
	c.onClose(release)
	host, port, _ := strings.Cut(address, ":")
	server := exec.Command(filepath.Join(bin, "postgres"), "-D", data, "-h", host, "-p", port, "-k", "")
	server.Dir = data
	pid, err := c.startProcess(server, user, syscall.SIGQUIT) // SIGKILL would leave shared memory behind
	if err != nil {
		return "", err
	}
	c.storePIDs = append(c.storePIDs, pid)
	url = "postgres://bench@" + address + "/postgres?sslmode=disable"
	return url, waitFor(ctx, "the server", func() (bool, error) {
		return exec.CommandContext(ctx, filepath.Join(bin, "pg_isready"), "-d", url).Run() == nil, nil
	})
}
