package metrics

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/control"
)

var (
	schedulesDesc = newGaugeDesc("drm_cluster_schedules",
		"Schedules in the cluster.")

	lastSuccessDesc = newGaugeDesc("drm_cluster_schedule_last_success_timestamp_seconds",
		"Unix time at which the last successful run ended; 0 if none is recorded.", "schedule")

	nextDesc = newGaugeDesc("drm_cluster_schedule_next_timestamp_seconds",
		"Unix time of the oldest scheduled time that is still to be run; 0 if the schedule is paused or the time is unknown.", "schedule")

	lastRunDesc = newGaugeDesc("drm_cluster_schedule_last_run_seconds",
		"Duration of the last run that has ended, whatever its result; absent if that is unknown.", "schedule")

	scheduleFailuresDesc = prometheus.NewDesc("drm_cluster_schedule_failures_total",
		"Runs that failed or were interrupted. The count is stored in etcd, so it outlasts restarts.", []string{"schedule"}, nil)

	pausedDesc = newGaugeDesc("drm_cluster_schedule_paused", "1 while the schedule is paused, else 0.", "schedule")

	processesDesc = newGaugeDesc("drm_cluster_schedule_processes", "Live processes that have the schedule.", "schedule")

	problemDesc = newGaugeDesc("drm_cluster_schedule_problem",
		"1 while the schedule is troubled for this reason, else 0.", "schedule", "problem")
)

// CollectSchedules registers the metrics of schedules, which call read at each scrape. read returns false if the
// schedules are unknown. It may be called concurrently, and delays the scrape for as long as it blocks.
func (m *Metrics) CollectSchedules(read func() (schedules []control.Schedule, known bool)) {
	registerCollector(m.registry, func(ch chan<- prometheus.Metric) {
		if schedules, known := read(); known {
			emitSchedules(ch, schedules)
		}
	}, schedulesDesc, lastSuccessDesc, nextDesc, lastRunDesc, scheduleFailuresDesc, pausedDesc, processesDesc, problemDesc)
}

// emitSchedules converts the reports of schedules to metrics.
func emitSchedules(ch chan<- prometheus.Metric, schedules []control.Schedule) {
	emit := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	emit(schedulesDesc, float64(len(schedules)))
	for _, s := range schedules {
		if cluster.CheckID(s.Name) != nil { // a key that was written by hand may have a name that is no valid label
			continue
		}
		emit(lastSuccessDesc, unixSeconds(s.LastSuccess), s.Name)
		emit(nextDesc, unixSeconds(s.Next), s.Name)
		if i := slices.IndexFunc(s.Runs, hasRunEnded); i >= 0 && s.Runs[i].DurationMS != nil {
			emit(lastRunDesc, s.Runs[i].Duration().Seconds(), s.Name)
		}
		ch <- prometheus.MustNewConstMetric(scheduleFailuresDesc, prometheus.CounterValue, float64(s.Failures), s.Name)
		emit(pausedDesc, boolToFloat(s.Phase == control.Paused), s.Name)
		emit(processesDesc, float64(len(s.Processes)), s.Name)
		for _, problem := range control.Problems {
			emit(problemDesc, boolToFloat(slices.Contains(s.Problems, problem)), s.Name, string(problem))
		}
	}
}

func hasRunEnded(r control.RunReport) bool { return r.HasBegun() && r.Result != control.RunRunning }
