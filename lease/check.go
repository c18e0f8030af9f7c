package lease

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/base/certs"
)

// largeHistory is the revision from which an etcd that has never compacted is considered misconfigured, not just new.
const largeHistory = 10_000

// Errors that Check returns for an etcd that is reachable.
var (
	// ErrUnfit means that this etcd is too old for drm. Waiting does not help.
	ErrUnfit = errors.New("unsupported etcd")
	// ErrAlarm means that etcd has raised an alarm (NOSPACE or CORRUPT), and rejects writes until an operator has fixed
	// the cause.
	ErrAlarm = errors.New("etcd has raised an alarm")
)

// Check verifies that drm can work with this etcd. The error describes what must be fixed first, and the warnings what
// should be fixed. The error matches ErrUnfit, ErrAlarm, ErrClustersDiffer, or cluster.ErrRefused for missing
// permissions and the like; any other error means that no member was reachable. A foreign endpoint beside a majority is
// logged, and shows in EndpointErrors. Check changes nothing in etcd, and blocks for at most twice the request timeout.
func (s *Store) Check(ctx context.Context) (warnings []string, err error) {
	var unreachable []error
	statuses, err := s.fetchMemberStatuses(ctx)
	if err != nil {
		return nil, err
	}
	for _, status := range statuses {
		w, err := checkMember(status)
		switch {
		case errors.Is(err, ErrUnfit), isRefusal(err) && s.alarmFromError(err) == nil:
			return warnings, s.wrapError("check "+status.endpoint, err)
		case err != nil && s.alarmFromError(err) == nil:
			unreachable = append(unreachable, endpointError(status.endpoint, err))
		}
		if alarm := s.alarmFromError(err); alarm != nil {
			return warnings, fmt.Errorf("check %s: %w", status.endpoint, alarm)
		}
		warnings = append(warnings, w...)
	}
	if len(unreachable) == len(statuses) {
		if slices.ContainsFunc(s.currentMembers(), func(m *member) bool { return m.tls.recentRefusal() != nil }) {
			return warnings, &shortError{"reach etcd: " + errors.Join(unreachable...).Error(), append(unreachable, certs.ErrRefused)}
		}
		return warnings, fmt.Errorf("reach etcd: %w; check the address and the scheme (http or https)", errors.Join(unreachable...))
	}
	for _, e := range unreachable {
		if !errors.Is(e, ErrClustersDiffer) {
			warnings = append(warnings, fmt.Sprintf("one endpoint is unavailable: %v", e))
		}
	}
	// A user who may only read gets this warning too.
	w, historyErr := s.checkCompaction(ctx)
	warnings = append(warnings, w...)
	if err := s.checkAccess(ctx); err != nil {
		if alarm := s.alarmFromError(err); alarm != nil {
			return warnings, fmt.Errorf("use prefix %s: %w", s.cfg.Prefix, alarm)
		}
		return warnings, s.wrapError(fmt.Sprintf("use prefix %s", s.cfg.Prefix), err)
	}
	return warnings, s.wrapError("read history", historyErr)
}

// CheckServer returns the warnings of Check about the first member that responds, such as its version. A version that
// Check refuses is a warning too. Unlike Check, it needs no permission, and doesn't wait for a member that is down.
func (s *Store) CheckServer(ctx context.Context) (warnings []string, err error) {
	return hedge(ctx, s, "check", slowHedgeDelay, func(ctx context.Context, m *member) ([]string, error) {
		status := memberStatus{endpoint: m.endpoint, isProxy: m.isProxy(ctx)}
		status.StatusResponse, status.err = m.fetchStatus(ctx)
		warnings, err := checkMember(status)
		if errors.Is(err, ErrUnfit) {
			return append(warnings, fmt.Sprintf("%s: %v", m.endpoint, err)), nil
		}
		return warnings, err
	})
}

// memberStatus is the result of a status request to one member.
type memberStatus struct {
	endpoint string
	*pb.StatusResponse
	err     error
	isProxy bool // the endpoint is etcd's grpc-proxy
}

// fetchMemberStatuses requests the status of all members concurrently, detects proxies, and updates EndpointErrors. Its
// error is that of a tie between clusters.
func (s *Store) fetchMemberStatuses(ctx context.Context) ([]memberStatus, error) {
	ctx, cancel := s.withRequestTimeout(ctx)
	defer cancel()
	members := s.currentMembers()
	statuses := make([]memberStatus, len(members))
	var running sync.WaitGroup
	for i, m := range members {
		statuses[i].endpoint = m.endpoint
		running.Go(func() { statuses[i].StatusResponse, statuses[i].err = m.fetchStatus(ctx) })
		running.Go(func() { statuses[i].isProxy = m.isProxy(ctx) })
	}
	running.Wait()
	errs := map[string]error{}
	for _, status := range statuses {
		if s.choice.cluster.Load() == nil && errors.Is(status.err, ErrClustersDiffer) {
			return nil, status.err
		}
		if errs[status.endpoint] = status.err; errors.Is(status.err, rpctypes.ErrPermissionDenied) {
			errs[status.endpoint] = nil // it reports its status only to root
		}
	}
	s.endpointErrors.Store(&errs)
	return statuses, nil
}

// checkMember evaluates a member's status. It returns an error if the member is unusable, and warnings for lesser
// problems.
func checkMember(status memberStatus) (warnings []string, err error) {
	if status.isProxy {
		warnings = append(warnings, fmt.Sprintf("%s is etcd's grpc-proxy, which responds to lease renewals with earlier results: a node could keep running "+
			"resources that have failed over; use the endpoints of etcd's members instead", status.endpoint))
	}
	switch {
	case errors.Is(status.err, rpctypes.ErrPermissionDenied):
		return append(warnings, fmt.Sprintf("%s reports its version only to root, as etcd 3.5.28 to 3.5.31 and 3.6.0 to 3.6.11 do; upgrade to %s",
			status.endpoint, recommendedVersions)), nil
	case status.err != nil:
		return warnings, status.err
	}
	if err := alarmFromStatus(status.StatusResponse); err != nil {
		return warnings, err
	}
	if status.IsLearner {
		warnings = append(warnings, fmt.Sprintf("%s is a learner and serves no requests yet; other members are used until it is promoted", status.endpoint))
	}
	warning, err := checkVersion(status.Version)
	if err != nil {
		return warnings, err
	}
	if warning != "" {
		warnings = append(warnings, status.endpoint+": "+warning)
	}
	return warnings, nil
}

// recommendedVersions lists the first release of each etcd series without a known bug that affects drm.
const recommendedVersions = "3.5.33, 3.6.14, 3.7.1 or later"

// checkVersion rejects etcd versions that have reached their end of life, and warns of two bugs. A linearizable read
// after a pause may return stale data, which looks like a restored store. Writes in nested transactions, which drm
// often uses, were not counted, so that etcd grew beyond its quota.
func checkVersion(version string) (warning string, err error) {
	core, _, _ := strings.Cut(version, "-")
	var n [3]int
	parts := strings.Split(core, ".")
	if len(parts) != len(n) {
		return "", fmt.Errorf("read version %q of etcd: want three numbers", version)
	}
	for i, part := range parts {
		n[i], err = strconv.Atoi(part)
		if err != nil {
			return "", fmt.Errorf("read version %q of etcd: %w", version, err)
		}
	}
	before := func(patches ...int) bool { // the first fixed patch release of 3.5, 3.6 and so on
		minor := n[1] - 5
		return n[0] == 3 && minor < len(patches) && n[2] < patches[minor]
	}
	switch {
	case n[0] < 3 || n[0] == 3 && n[1] < 5:
		return "", fmt.Errorf("%w: etcd %s is too old; upgrade to %s", ErrUnfit, version, recommendedVersions)
	case before(28, 9):
		return fmt.Sprintf("etcd %s has bugs that affect drm (stale reads after a pause, lost watch events); upgrade to %s", version, recommendedVersions), nil
	case before(33, 14, 1):
		return fmt.Sprintf("the quota of etcd %s doesn't count drm's writes, so its disk may fill up; upgrade to %s", version, recommendedVersions), nil
	}
	return "", nil
}

// checkAccess verifies that the user may read and write the whole prefix, and that etcd has space for writes.
func (s *Store) checkAccess(ctx context.Context) error {
	all := []keyRange{s.rangeKeys(Range{})}
	err := s.probePermission(ctx, all, true)
	if err == nil {
		err = s.probeWrite(ctx)
	}
	if errors.Is(err, rpctypes.ErrPermissionDenied) {
		return s.probePermissions(ctx, map[string]keyAccess{"": {all, all}}, 0)
	}
	return err
}

// probeWrite sends a put whose condition never holds. It changes nothing, but etcd checks permissions and quota first.
func (s *Store) probeWrite(ctx context.Context) error {
	write := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: s.key(cluster.ControlFirst)}}}
	first, end := s.key(""), s.key("")
	end[len(end)-1]++
	_, err := s.sendTxn(ctx, &pb.TxnRequest{
		Compare: []*pb.Compare{{
			Key: s.key(cluster.ControlFirst), Target: pb.Compare_VERSION, Result: pb.Compare_LESS,
			TargetUnion: &pb.Compare_Version{Version: 0},
		}},
		Success: []*pb.RequestOp{write},
		Failure: []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{
			RequestRange: &pb.RangeRequest{Key: first, RangeEnd: end, CountOnly: true},
		}}},
	})
	return err
}

// checkCompaction warns if etcd has many revisions and has never compacted them.
func (s *Store) checkCompaction(ctx context.Context) (warnings []string, err error) {
	rev, err := s.readRevision(ctx)
	if err != nil || rev < largeHistory {
		return nil, err
	}
	_, err = s.readRange(ctx, "check", &pb.RangeRequest{Key: s.key(cluster.ControlFirst), Limit: 1, Revision: 2})
	if errors.Is(err, rpctypes.ErrCompacted) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return []string{fmt.Sprintf("etcd keeps all of its %d revisions and will run out of space: start it with --auto-compaction-mode=periodic --auto-compaction-retention=5m", rev)}, nil
}

// Space is the size of etcd's database, in bytes.
type Space struct {
	Used int64 // in use, including the history
	// File is the size of the database including free pages. When it reaches the quota, etcd rejects writes until it is
	// defragmented.
	File  int64
	Quota int64 // 0 if etcd has none, or doesn't report it, as before 3.6
}

// Space returns the database size and quota of one member. A negative quota, which turns it off, is returned as 0.
func (s *Store) Space(ctx context.Context) (Space, error) {
	status, err := hedge(ctx, s, "check", slowHedgeDelay, func(ctx context.Context, m *member) (status *pb.StatusResponse, err error) {
		err = m.call(ctx, func(ctx context.Context) (err error) {
			status, err = pb.NewMaintenanceClient(m.requests).Status(ctx, &pb.StatusRequest{})
			return err
		})
		return status, err
	})
	return Space{status.GetDbSizeInUse(), status.GetDbSize(), max(status.GetDbSizeQuota(), 0)}, s.wrapError("read etcd's database size", err)
}

// Trouble returns an error, with advice, if etcd is reachable but unusable because of an alarm, a refused login or a
// certificate. Otherwise it returns nil. It doesn't block: an alarm is known once a request has hit it, or within
// Config.TendEvery.
func (s *Store) Trouble() error {
	if err := s.findCertificateOutage(); err != nil {
		return err
	}
	if err := s.account.loginError(); err != nil {
		return fmt.Errorf("etcd refuses the login: %w; %s", err, s.adviceFor(err))
	}
	return s.alarm.current()
}

// Alarm queries etcd for an active alarm, and returns it with advice. It returns nil if there is none. If the query
// fails, it returns the last known alarm.
func (s *Store) Alarm(ctx context.Context) error {
	s.refreshAlarm(ctx)
	return s.alarm.current()
}

// alarmState is the last known alarm of etcd.
type alarmState struct {
	mu     sync.Mutex
	err    error
	raised int // number of calls of set
}

// current returns the known alarm, or nil.
func (a *alarmState) current() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.err
}

// set records an alarm, and reports whether none was known before.
func (a *alarmState) set(err error) (isNew bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	isNew = a.err == nil
	a.err = err
	a.raised++
	return isNew
}

// clearIfUnchanged clears the alarm, unless set has been called since raisedCount returned raised. It reports whether
// an alarm was cleared.
func (a *alarmState) clearIfUnchanged(raised int) (cleared bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	cleared = a.err != nil && a.raised == raised
	if cleared {
		a.err = nil
	}
	return cleared
}

// raisedCount returns how often set has been called.
func (a *alarmState) raisedCount() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.raised
}

// alarmFromError returns an ErrAlarm with consequences and advice if err indicates an alarm, and nil otherwise.
func (s *Store) alarmFromError(err error) error {
	const format = "%w: %s: %w: resources that must write, such as polls and webhooks, stop, and nothing fails over; %s"
	switch {
	case errors.Is(err, rpctypes.ErrNoSpace):
		return fmt.Errorf(format, ErrAlarm, "NOSPACE", rpctypes.ErrNoSpace, s.adviceFor(err))
	case errors.Is(err, rpctypes.ErrCorrupt):
		return fmt.Errorf(format, ErrAlarm, "CORRUPT", rpctypes.ErrCorrupt, s.adviceFor(err))
	}
	return nil
}

// recordAlarm records an alarm. It logs a new one only if monitorEtcd runs, which will also log its end.
func (s *Store) recordAlarm(alarm error) {
	if s.alarm.set(alarm) && s.cfg.TendEvery > 0 {
		s.cfg.Log.Error(alarm.Error())
	}
}

// refreshAlarm queries etcd, and records that an alarm has been raised or cleared.
func (s *Store) refreshAlarm(ctx context.Context) {
	raised := s.alarm.raisedCount()
	known, alarm := s.queryAlarm(ctx)
	switch {
	case alarm != nil:
		s.recordAlarm(alarm)
	case known && s.alarm.clearIfUnchanged(raised):
		s.cfg.Log.Info("etcd's alarm was cleared")
	}
}

// queryAlarm reads the alarm from one member's status; all members have the same alarms. If only root may read the
// status, it uses probeWrite, which costs a consensus round: a process that writes nothing must learn of an alarm too.
// known is false if the state could not be determined.
func (s *Store) queryAlarm(ctx context.Context) (known bool, alarm error) {
	status, err := hedge(ctx, s, "check", slowHedgeDelay, func(ctx context.Context, m *member) (*pb.StatusResponse, error) { return m.fetchStatus(ctx) })
	switch {
	case err == nil:
		return true, s.alarmFromError(alarmFromStatus(status))
	case errors.Is(err, rpctypes.ErrPermissionDenied):
		err := s.probeWrite(ctx)
		alarm := s.alarmFromError(err)
		// etcd checks its alarms before the permission to write
		return err == nil || alarm != nil || errors.Is(err, rpctypes.ErrPermissionDenied), alarm
	}
	return false, nil
}

// alarmFromStatus returns the error that a write would get under the alarms in status, or nil. CORRUPT takes
// precedence.
func alarmFromStatus(status *pb.StatusResponse) error {
	for _, trouble := range status.Errors {
		if strings.Contains(trouble, "CORRUPT") {
			return rpctypes.ErrCorrupt
		}
	}
	for _, trouble := range status.Errors {
		if strings.Contains(trouble, "NOSPACE") {
			return rpctypes.ErrNoSpace
		}
	}
	return nil
}
