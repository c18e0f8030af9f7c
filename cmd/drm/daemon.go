package main

import (
	"log/slog"

	"github.com/drm-cluster/drm/internal/logs"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/resources"
)

// nodeProcess is what supervisor and worker of a node have in common: its settings, checked, and its log.
type nodeProcess struct {
	*settings
	log     *slog.Logger
	handler logs.Queue
	leveler slog.LevelVar
}

func openNode(p process, s *settings) (*nodeProcess, error) {
	if err := s.complete(); err != nil {
		return nil, exits(exitConfig, err)
	}
	n := &nodeProcess{settings: s}
	n.leveler.Set(logs.Level(s.logLevel))
	n.handler = logs.NewQueue(logs.New(p.stderr, s.logFormat, &n.leveler))
	n.log = slog.New(n.handler).With("node", n.node)
	return n, nil
}

// reload is what SIGHUP does. What can't be read leaves everything as it was.
func (n *nodeProcess) reload(store *lease.Store) {
	err := n.settings.reload()
	var cfg lease.Config
	if err == nil {
		n.leveler.Set(logs.Level(n.logLevel))
		cfg, err = n.etcd(n.log)
	}
	if err == nil {
		resources.KeepFiles(cfg.Cert, cfg.Key) // they may have other names now
		err = store.Reload(cfg)
	}
	if err != nil {
		n.log.Error("reload settings; those before stay in use", "err", err)
		return
	}
	n.log.Info("settings reloaded", "log_level", n.leveler.Level().String())
}
