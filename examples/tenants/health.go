package main

import (
	"context"

	"github.com/drm-cluster/drm"
)

// health is what the platform shows to a customer.
type health string

const (
	connected health = "connected"
	troubled  health = "troubled" // drm keeps retrying
	unlinked  health = "must link again"
)

// watchTenants announces each change of a tenant's health. It replaces the notices that only built-in kinds publish.
//
// Watch begins with every tenant, so a failover or a failed announcement repeats announcements, and leaves none out of
// date. Unlike notices, Watch also reports brief failures: let trouble last a while before you write to a customer.
func (s *service) watchTenants(ctx context.Context, node *drm.Node) error {
	announced := map[string]health{}
	for status, err := range node.Watch(ctx, "tenant") {
		if err != nil {
			return err
		}
		if status.Removed {
			delete(announced, status.ID)
		} else if h := judgeHealth(status); h != "" && h != announced[status.ID] {
			if err := s.announce(ctx, status.ID, h, status.Reason); err != nil {
				return err
			}
			announced[status.ID] = h
		}
	}
	return nil
}

// judgeHealth returns "" if status says nothing about the tenant's health, as during a move or a login.
func judgeHealth(status drm.Status) health {
	switch {
	case status.State == "quarantined": // after drm.Permanent, which only invalid_grant causes
		return unlinked
	case status.Phase == "troubled":
		return troubled
	case status.Phase == "running" && status.State == "connected":
		return connected
	}
	return ""
}
