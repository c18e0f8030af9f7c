package server

import (
	"context"
	"errors"
	"net/http"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
)

const schedulesPath = "/v1/schedules"

// scheduleRoutes returns the routes about schedules. They need only the store, so a process without Run serves them too.
func (s *server) scheduleRoutes() []route {
	setPaused := func(paused bool) func(context.Context, string) error {
		return func(ctx context.Context, name string) error {
			_, err := s.Control.PauseSchedule(ctx, name, paused)
			return err
		}
	}
	const one = schedulesPath + "/{name}"
	return []route{
		{"GET", schedulesPath, "the schedules, each with its next time, processes and last runs", s.loopHandler(s.listSchedules), permRead},
		{"GET", one, "one schedule", s.scheduleHandler(func(context.Context, string) error { return nil }), permRead},
		{"DELETE", one, "remove a schedule that no process has", withTimeout(queryTimeout, s.deleteSchedule), permOperate},
		{"POST", one + "/pause", "stop a schedule; a run in progress continues", s.scheduleHandler(setPaused(true)), permOperate},
		{"POST", one + "/resume", "continue a paused schedule with its next time", s.scheduleHandler(setPaused(false)), permOperate},
		{"POST", one + "/trigger", "run a schedule once, now", s.scheduleHandler(s.Control.TriggerSchedule), permOperate},
	}
}

type schedulesResponse struct {
	Items []control.Schedule `json:"items"`
}

// listSchedules handles GET /v1/schedules.
func (s *server) listSchedules(r *http.Request) (any, error) {
	if _, err := parseQuery(r); err != nil {
		return nil, err
	}
	schedules, err := s.Control.Schedules(r.Context())
	return schedulesResponse{schedules}, err
}

// scheduleHandler returns a handler that applies operate to the schedule in the path, and responds with its report.
func (s *server) scheduleHandler(operate func(ctx context.Context, name string) error) http.HandlerFunc {
	return s.loopHandler(func(r *http.Request) (any, error) {
		if err := applyToSchedule(r, operate); err != nil {
			return nil, err
		}
		report, err := s.Control.Schedule(r.Context(), r.PathValue("name"))
		return report, withScheduleStatus(err)
	})
}

// deleteSchedule handles DELETE /v1/schedules/{name}.
func (s *server) deleteSchedule(w http.ResponseWriter, r *http.Request) {
	if err := applyToSchedule(r, s.Control.RemoveSchedule); err != nil {
		s.writeError(w, err)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

// applyToSchedule calls operate for the schedule that the path of r names.
func applyToSchedule(r *http.Request, operate func(ctx context.Context, name string) error) error {
	if _, err := parseQuery(r); err != nil {
		return err
	}
	return withScheduleStatus(operate(r.Context(), r.PathValue("name")))
}

// withScheduleStatus gives an error of an operation on a schedule its HTTP status.
func withScheduleStatus(err error) error {
	switch {
	case errors.Is(err, cluster.ErrNoResource):
		return httpError{http.StatusNotFound, err.Error() + "; GET " + schedulesPath + " lists the schedules"}
	case errors.Is(err, control.ErrScheduleState):
		return httpError{http.StatusConflict, err.Error()}
	}
	return err
}
