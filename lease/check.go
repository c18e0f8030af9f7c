package lease

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/drm-cluster/drm/cluster"
)

// largeHistory is the number of revisions at which keeping all of them is no longer an etcd that is just new.
const largeHistory = 10_000

// What Check finds wrong with an etcd that answers.
var (
	// ErrUnfit: drm can't work with this etcd, however long it waits: it is too old.
	ErrUnfit = errors.New("this etcd won't do")
	// ErrAlarm: etcd has raised an alarm (no space left, or corrupt data) and takes no writes until somebody
	// has mended that.
	ErrAlarm = errors.New("etcd has raised an alarm")
)

// Check tells whether this etcd will do: the error says what has to be mended first, the warnings what should
// be. It is ErrUnfit or ErrAlarm, cluster.ErrRefused for lack of permission and the like, else no member could be
// reached. Check changes nothing in etcd, and blocks for at most twice the request timeout.
func (s *Store) Check(ctx context.Context) (warnings []string, err error) {
	var unreachable []error
	statuses := s.fetchMemberStatuses(ctx)
	for _, status := range statuses {
		w, err := checkMember(status)
		switch {
		case errors.Is(err, ErrUnfit), isRefusal(err) && s.alarmFromError(err) == nil:
			return warnings, s.wrapError("check "+status.endpoint, err)
		case err != nil && s.alarmFromError(err) == nil:
			unreachable = append(unreachable, fmt.Errorf("%s: %w", status.endpoint, err))
		}
		if alarm := s.alarmFromError(err); alarm != nil {
			return warnings, fmt.Errorf("check %s: %w", status.endpoint, alarm)
		}
		warnings = append(warnings, w...)
	}
	if len(unreachable) == len(statuses) {
		return warnings, fmt.Errorf("reach etcd: %w; is it running, are the endpoints right, and is it https:// or http:// as etcd has it?", errors.Join(unreachable...))
	}
	for _, e := range unreachable {
		warnings = append(warnings, fmt.Sprintf("one endpoint can't be used now: %v", e))
	}
	if err := s.checkAccess(ctx); err != nil {
		if alarm := s.alarmFromError(err); alarm != nil {
			return warnings, fmt.Errorf("use prefix %s: %w", s.cfg.Prefix, alarm)
		}
		return warnings, s.wrapError(fmt.Sprintf("use prefix %s", s.cfg.Prefix), err)
	}
	w, err := s.checkCompaction(ctx)
	if err != nil {
		return warnings, s.wrapError("read history", err)
	}
	return append(warnings, w...), nil
}

// memberStatus is what one member says of itself.
type memberStatus struct {
	endpoint string
	*pb.StatusResponse
	err     error
	isProxy bool // it is etcd's grpc-proxy
}

// fetchMemberStatuses asks every member what it is.
func (s *Store) fetchMemberStatuses(ctx context.Context) []memberStatus {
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
	return statuses
}

// checkMember says what is wrong with a member: the error with what can't be worked with, the warnings with the rest.
func checkMember(status memberStatus) (warnings []string, err error) {
	if status.isProxy {
		warnings = append(warnings, fmt.Sprintf("%s is etcd's grpc-proxy, which answers renewals with those that it sent earlier: a node could go on "+
			"with what others hold by then; name etcd's members instead", status.endpoint))
	}
	switch {
	case errors.Is(status.err, rpctypes.ErrPermissionDenied):
		return append(warnings, fmt.Sprintf("%s tells its version only to root, as etcd 3.5.28 to 3.5.31 and 3.6.0 to 3.6.11 do; upgrade to %s",
			status.endpoint, recommendedVersions)), nil
	case status.err != nil:
		return warnings, status.err
	}
	if err := alarmFromStatus(status.StatusResponse); err != nil {
		return warnings, err
	}
	if status.IsLearner {
		warnings = append(warnings, fmt.Sprintf("%s is a learner and answers nothing yet; others are asked until it is promoted", status.endpoint))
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

// recommendedVersions are those from which on etcd has no fault that matters here.
const recommendedVersions = "3.5.33, 3.6.14, 3.7.1 or later"

// checkVersion refuses what has reached its end of life and warns of faults: a linearizable read after a pause may give
// stale data, which looks like a restored store; and writes in nested transactions, as many of drm's are, weren't
// counted, so that etcd grew beyond its quota.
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
	before := func(patches ...int) bool { // of 3.5, 3.6 and so on
		minor := n[1] - 5
		return n[0] == 3 && minor < len(patches) && n[2] < patches[minor]
	}
	switch {
	case n[0] < 3 || n[0] == 3 && n[1] < 5:
		return "", fmt.Errorf("%w: etcd %s is too old; upgrade to %s", ErrUnfit, version, recommendedVersions)
	case before(28, 9):
		return fmt.Sprintf("etcd %s has faults that matter here (stale reads after a pause, lost watch events); upgrade to %s", version, recommendedVersions), nil
	case before(33, 14, 1):
		return fmt.Sprintf("the quota of etcd %s doesn't count what drm writes, so its disk may fill up; upgrade to %s", version, recommendedVersions), nil
	}
	return "", nil
}

// checkAccess asks for everything that drm does in its prefix: whether the user may read and write all of it, and
// whether there is room.
func (s *Store) checkAccess(ctx context.Context) error {
	all := []keyRange{s.rangeKeys(Range{})}
	err := s.probePermission(ctx, all, true)
	if err == nil {
		err = s.probeWrite(ctx)
	}
	if errors.Is(err, rpctypes.ErrPermissionDenied) {
		return s.findMissingPermissions(ctx, map[string]keyAccess{"": {all, all}}, 0)
	}
	return err
}

// probeWrite asks for a write on a condition that never holds: etcd looks at permissions and for room first.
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

// checkCompaction warns when etcd still has its first revisions though there are many.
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
	return []string{fmt.Sprintf("etcd keeps all of its %d revisions and will run out of space: start it with --auto-compaction-mode=periodic --auto-compaction-retention=1h", rev)}, nil
}

// Space is how full etcd is, in bytes.
type Space struct {
	Used int64 // by what is kept of the past as well
	// File is how large the database is with what has become free in it. When that comes to the quota etcd takes no
	// writes, until it is defragmented.
	File  int64
	Quota int64 // 0: etcd doesn't say, as before 3.6
}

// Space asks how full etcd is.
func (s *Store) Space(ctx context.Context) (Space, error) {
	status, err := hedge(ctx, s, "check", slowHedgeDelay, func(ctx context.Context, m *member) (status *pb.StatusResponse, err error) {
		err = m.call(ctx, func(ctx context.Context) (err error) {
			status, err = pb.NewMaintenanceClient(m.requests).Status(ctx, &pb.StatusRequest{})
			return err
		})
		return status, err
	})
	return Space{status.GetDbSizeInUse(), status.GetDbSize(), status.GetDbSizeQuota()}, s.wrapError("ask how full etcd is", err)
}

// Trouble returns what keeps etcd from doing what it is asked though it answers, and what to do about it: an alarm,
// or a login that it refuses; nil while there is no such thing. It blocks on nothing: an alarm is known once a request
// has met with it, or within Config.TendEvery.
func (s *Store) Trouble() error {
	if err := s.account.loginError(); err != nil {
		return fmt.Errorf("etcd refuses the login: %w; %s", err, s.adviceFor(err))
	}
	return s.alarm.current()
}

// Alarm asks etcd whether it has raised an alarm, and returns it with what to do; nil as well when it can't be told.
func (s *Store) Alarm(ctx context.Context) error {
	_, alarm := s.queryAlarm(ctx, true)
	return alarm
}

// alarmState is the one that etcd has raised, as far as is known.
type alarmState struct {
	mu     sync.Mutex
	err    error
	raised int // how often a request has met with one
}

func (a *alarmState) current() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.err
}

// set takes in an alarm and tells whether that is news.
func (a *alarmState) set(err error) (isNew bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	isNew = a.err == nil
	a.err = err
	a.raised++
	return isNew
}

// clearIfUnchanged takes in that there is none, unless a request has met with one since it was asked about, and tells whether that
// is news.
func (a *alarmState) clearIfUnchanged(raised int) (cleared bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	cleared = a.err != nil && a.raised == raised
	if cleared {
		a.err = nil
	}
	return cleared
}

func (a *alarmState) raisedCount() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.raised
}

// alarmFromError returns the alarm that an error tells of, with what it means; nil if it tells of none.
func (s *Store) alarmFromError(err error) error {
	switch {
	case errors.Is(err, rpctypes.ErrNoSpace):
		return fmt.Errorf("%w: NOSPACE: %w: what is held stays held, but nothing else can be claimed or published; %s", ErrAlarm, rpctypes.ErrNoSpace, s.adviceFor(err))
	case errors.Is(err, rpctypes.ErrCorrupt):
		return fmt.Errorf("%w: CORRUPT: %w: what is held stays held, but nothing falls free and nothing can be claimed or published; %s", ErrAlarm, rpctypes.ErrCorrupt, s.adviceFor(err))
	}
	return nil
}

// recordAlarm takes in that etcd has raised an alarm. The log tells of it where somebody looks for its end.
func (s *Store) recordAlarm(alarm error) {
	if s.alarm.set(alarm) && s.cfg.TendEvery > 0 {
		s.cfg.Log.Error(alarm.Error())
	}
}

// refreshAlarm looks whether an alarm has been raised, or is over.
func (s *Store) refreshAlarm(ctx context.Context) {
	raised := s.alarm.raisedCount()
	known, alarm := s.queryAlarm(ctx, s.alarm.current() != nil) // what requests have met with may be over
	switch {
	case alarm != nil:
		s.recordAlarm(alarm)
	case known && s.alarm.clearIfUnchanged(raised):
		s.cfg.Log.Info("etcd's alarm is over")
	}
}

// queryAlarm asks one member, since all have the same alarms. An etcd that tells only root can be asked for a write
// on a condition that never holds, which is a step for all members. It returns false when it can't be told.
func (s *Store) queryAlarm(ctx context.Context, mayProbe bool) (known bool, alarm error) {
	status, err := hedge(ctx, s, "check", slowHedgeDelay, func(ctx context.Context, m *member) (*pb.StatusResponse, error) { return m.fetchStatus(ctx) })
	switch {
	case err == nil:
		return true, s.alarmFromError(alarmFromStatus(status))
	case errors.Is(err, rpctypes.ErrPermissionDenied) && mayProbe:
		err := s.probeWrite(ctx)
		alarm := s.alarmFromError(err)
		return err == nil || alarm != nil, alarm
	}
	return false, nil
}

// alarmFromStatus returns the alarm that a member tells of, as a request would meet with it.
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
