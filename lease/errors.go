package lease

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strconv"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/drm-cluster/drm/cluster"
)

// ErrClosed is returned by a Store that was closed.
var ErrClosed = errors.New("the connection to etcd was closed")

// shortError replaces the text of the errors that it wraps.
type shortError struct {
	text   string
	causes []error
}

func (e *shortError) Error() string   { return e.text }
func (e *shortError) Unwrap() []error { return e.causes }

// shorten returns err without the prefixes in which gRPC wraps a connection error. Other errors are returned unchanged.
func shorten(err error) error {
	_, quoted, _ := strings.Cut(err.Error(), "connection error: desc = ")
	text, syntaxErr := strconv.Unquote(quoted)
	if syntaxErr != nil {
		return err
	}
	text = strings.TrimPrefix(strings.TrimPrefix(text, "transport: "), "Error while dialing: ")
	return &shortError{text, []error{err}}
}

// endpointError shortens err, and prefixes it with endpoint unless it names that address already.
func endpointError(endpoint string, err error) error {
	err = shorten(err)
	if address := endpoint[strings.LastIndex(endpoint, "/")+1:]; address != "" && strings.Contains(err.Error(), address+":") {
		return err
	}
	return fmt.Errorf("%s: %w", endpoint, err)
}

// codeOf returns the gRPC status code of err, which may be an etcd client error.
func codeOf(err error) codes.Code {
	if e, ok := errors.AsType[rpctypes.EtcdError](err); ok {
		return e.Code()
	}
	return status.Code(err)
}

// isTransientRejection reports whether err proves that the member applied nothing, although another member or a later
// attempt may succeed: the member is not connected, has no leader, is a learner or is overloaded.
func isTransientRejection(err error) bool {
	return errors.Is(err, errNotSent) || errors.Is(err, rpctypes.ErrNoLeader) ||
		errors.Is(err, rpctypes.Error(rpctypes.ErrGRPCNotSupportedForLearner)) || errors.Is(err, rpctypes.ErrTooManyRequests)
}

// isRefusal reports whether err proves that etcd applied nothing and would reject the request again. Errors that are
// not listed here, above all timeouts, leave the outcome unknown.
func isRefusal(err error) bool {
	if isTransientRejection(err) {
		return false
	}
	switch codeOf(err) {
	case codes.InvalidArgument, codes.NotFound, codes.PermissionDenied, codes.Unauthenticated, codes.FailedPrecondition,
		codes.ResourceExhausted, codes.OutOfRange, codes.Unimplemented, codes.DataLoss:
		return true
	}
	return false
}

// isRetryable reports whether another member or a later attempt may succeed.
func isRetryable(err error) bool {
	if errors.Is(err, cluster.ErrRestored) {
		return false
	}
	return !isRefusal(err)
}

// isTokenRejected reports whether a new login may help: the token expired, its member restarted, users or roles
// changed, or authentication was enabled.
func isTokenRejected(err error) bool {
	return errors.Is(err, rpctypes.ErrInvalidAuthToken) || errors.Is(err, rpctypes.ErrAuthOldRevision) ||
		errors.Is(err, rpctypes.ErrUserEmpty)
}

// wrapError prefixes err with op, and maps it to the errors that cluster.Store specifies. It adds advice where there is
// any, and records an alarm that err indicates. It returns nil if err is nil.
func (s *Store) wrapError(op string, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, cluster.ErrRestored):
		return fmt.Errorf("%s: %w", op, err)
	case errors.Is(err, rpctypes.ErrLeaseNotFound):
		return fmt.Errorf("%s: %w", op, cluster.ErrLeaseNotFound)
	case !isRefusal(err):
		return fmt.Errorf("%s: %w", op, err)
	}
	if alarm := s.alarmFromError(err); alarm != nil {
		s.recordAlarm(alarm)
		return fmt.Errorf("%s: %w: %w", op, cluster.ErrRefused, alarm)
	}
	if advice := s.adviceFor(err); advice != "" {
		return fmt.Errorf("%s: %w: %w; %s", op, cluster.ErrRefused, err, advice)
	}
	return fmt.Errorf("%s: %w: %w", op, cluster.ErrRefused, err)
}

// alarmRunbook ends every error about an alarm.
const alarmRunbook = "https://github.com/drm-cluster/drm/blob/main/docs/reference/runbooks.md#drmetcdalarm"

// adviceFor returns what an operator can do about an error of etcd, or "" if there is no advice.
func (s *Store) adviceFor(err error) string {
	switch {
	case errors.Is(err, rpctypes.ErrNoSpace):
		return "free space before you run etcdctl alarm disarm; see " + alarmRunbook
	case errors.Is(err, rpctypes.ErrCorrupt):
		return "etcd's members have inconsistent data: before anything else, see " + alarmRunbook
	case errors.Is(err, rpctypes.ErrPermissionDenied):
		return s.adviseOnPermission(err)
	case errors.Is(err, rpctypes.ErrAuthFailed):
		return adviceOnPassword(s.account.user())
	case errors.Is(err, rpctypes.ErrUserEmpty):
		return "etcd requires authentication: give a user and password (ETCDCTL_USER=name:password) or a client certificate"
	case errors.Is(err, rpctypes.ErrTooManyOps):
		return "etcd's --max-txn-ops must be 128 (its default) or more"
	case errors.Is(err, rpctypes.ErrRequestTooLarge), codeOf(err) == codes.ResourceExhausted:
		return "values must be smaller, or etcd's --max-request-bytes larger"
	}
	return ""
}

func adviceOnPassword(user string) string {
	return fmt.Sprintf("check the password of user %q (ETCDCTL_USER, ETCDCTL_PASSWORD); drm reads a new one from its --env-file without a restart", user)
}

// deniedError is etcd's "permission denied", which names no key, with the permissions that were found to be missing.
type deniedError struct {
	missing, commands []string
	lease             cluster.LeaseID // if set, no permission is missing for the keys of the request itself
}

func (e *deniedError) Error() string { return rpctypes.ErrPermissionDenied.Error() }

func (e *deniedError) Unwrap() []error {
	return []error{rpctypes.ErrPermissionDenied, fs.ErrPermission}
}

// LeaseDenied reports whether the same request would be permitted with another lease.
func (e *deniedError) LeaseDenied() bool { return e.lease != 0 }

// adviseOnPermission returns how to grant the permission that err is about.
func (s *Store) adviseOnPermission(err error) string {
	switch e, ok := errors.AsType[*deniedError](err); {
	case ok && e.LeaseDenied():
		return fmt.Sprintf("the user needs write permission on every key of lease %v; list them with: etcdctl lease timetolive --keys %x", e.lease, int64(e.lease))
	case ok && len(e.missing) > 0:
		return fmt.Sprintf("the user lacks %s; grant it with: %s", strings.Join(e.missing, " and "), strings.Join(e.commands, " && "))
	}
	return "a node needs the whole prefix: " + grantCommand("readwrite", s.cfg.Prefix)
}

func grantCommand(mode, prefix string) string {
	return "etcdctl role grant-permission ROLE " + mode + " --prefix " + prefix
}

// keyAccess lists the keys that a request reads and writes below one prefix.
type keyAccess struct{ reads, writes []keyRange }

// diagnoseOps adds the missing permissions to err if etcd has denied ops. Other errors are returned unchanged.
func (s *Store) diagnoseOps(ctx context.Context, err error, ops ...cluster.Op) error {
	if !errors.Is(err, rpctypes.ErrPermissionDenied) {
		return err
	}
	needs := map[string]keyAccess{}
	add := func(path string, write bool) {
		a, key := needs[grantPrefix(path)], keyRange{first: s.key(path)}
		if write {
			a.writes = append(a.writes, key)
		} else {
			a.reads = append(a.reads, key)
		}
		needs[grantPrefix(path)] = a
	}
	var lease cluster.LeaseID
	for _, op := range ops {
		for _, guard := range op.If {
			add(guard.Path, false)
		}
		for _, path := range op.Read {
			add(path, false)
		}
		if op.Path != "" {
			add(op.Path, true)
		}
		lease = max(lease, op.Lease)
	}
	return s.probePermissions(ctx, needs, lease)
}

// diagnoseRange is diagnoseOps for a request that reads a range.
func (s *Store) diagnoseRange(ctx context.Context, err error, k keyRange) error {
	if !errors.Is(err, rpctypes.ErrPermissionDenied) {
		return err
	}
	return s.probePermissions(ctx, map[string]keyAccess{grantPrefix(k.below): {reads: []keyRange{k}}}, 0)
}

// grantPrefix returns the directory of path, down to its kind or topic.
func grantPrefix(path string) string {
	parts := strings.SplitAfterN(path, "/", 3)
	return strings.Join(parts[:max(1, len(parts)-1)], "")
}

// probePermissions probes each prefix in needs, and returns a deniedError with the permissions that etcd denies.
// Reading the user's roles instead would need the user's name, which etcd may take from a certificate.
func (s *Store) probePermissions(ctx context.Context, needs map[string]keyAccess, lease cluster.LeaseID) error {
	ctx, cancel := s.withRequestTimeout(ctx)
	defer cancel()
	var failed error
	denies := func(all []keyRange, write bool) bool {
		err := s.probePermission(ctx, all, write)
		failed = errors.Join(failed, err)
		return errors.Is(err, rpctypes.ErrPermissionDenied)
	}
	e := &deniedError{}
	for _, prefix := range slices.Sorted(maps.Keys(needs)) {
		read, write := denies(needs[prefix].reads, false), denies(needs[prefix].writes, true)
		var mode string
		if read {
			mode = "read"
		}
		if write {
			mode += "write"
		}
		if mode == "" {
			continue
		}
		e.missing = append(e.missing, mode+" permission on "+s.cfg.Prefix+prefix)
		// A grant replaces the role's earlier one for the same prefix, so it must include what the user has there.
		if read != write && s.probePermission(ctx, []keyRange{s.rangeKeys(Range{Below: prefix})}, read) == nil {
			mode = "readwrite"
		}
		e.commands = append(e.commands, grantCommand(mode, s.cfg.Prefix+prefix))
	}
	if failed == nil {
		e.lease = lease
	}
	return e
}

// probePermission returns nil if the user may read, or write, all keys. It changes nothing: etcd checks permissions for
// both branches of a transaction, and never runs the failure branch of one without conditions.
func (s *Store) probePermission(ctx context.Context, all []keyRange, write bool) error {
	for batch := range slices.Chunk(all, maxReadKeys) {
		var ops []*pb.RequestOp
		for _, k := range batch {
			op := rangeOp(&pb.RangeRequest{Key: k.first, RangeEnd: k.end})
			if write {
				op.Request = &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: k.first, RangeEnd: k.end}}
			}
			ops = append(ops, op)
		}
		if _, err := s.sendTxn(ctx, &pb.TxnRequest{Failure: ops}); err != nil {
			return err
		}
	}
	return nil
}
