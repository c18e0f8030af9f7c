package lease

import (
	"errors"
	"fmt"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/test/etcdtest"
)

// etcd may say that there is no space after it has made a write. What became of it is found out, so that nobody makes
// it twice, nor takes it for made.
func TestAWriteMadeDespiteNoSpaceIsKnown(t *testing.T) {
	s := open(t, etcdtest.Start(t).Endpoints())
	grant(t, s, 1<<16, time.Minute)
	here := commit(t, s, put("claims/a/here")).Rev
	for name, ops := range map[string][]cluster.Op{
		"one":     {{If: []cluster.Guard{{Path: "claims/a/1"}}, Path: "claims/a/1", Value: []byte("x"), Lease: 1 << 16}},
		"no lock": {{Path: "claims/a/2", Value: []byte("x")}},
		"some": {
			{If: []cluster.Guard{{Path: "claims/a/here"}}, Path: "claims/a/here", Value: []byte("x")},
			{If: []cluster.Guard{{Path: "claims/a/here", Rev: here}}, Path: "claims/a/3", Value: []byte("y"), Read: []string{"claims/a/here", "claims/a/none"}},
			{If: []cluster.Guard{{Path: "claims/a/here", Rev: here}}, Path: "claims/a/gone", Delete: true},
		},
	} {
		seen := s.pin.seen()
		answer, err := s.madeAnyway(timeout(t), ops, seen, rpctypes.ErrNoSpace)
		if !errors.Is(err, rpctypes.ErrNoSpace) {
			t.Errorf("%s, not made: %+v, %v; want the refusal", name, answer, err)
		}
		made := commit(t, s, ops...)
		answer, err = s.madeAnyway(timeout(t), ops, seen, rpctypes.ErrNoSpace)
		if err != nil || fmt.Sprint(answer) != fmt.Sprint(made) {
			t.Errorf("%s, made:\n%+v, %v; want what etcd answered:\n%+v", name, answer, err, made)
		}
	}
	// Another one has written since.
	if _, err := s.madeAnyway(timeout(t), []cluster.Op{{If: []cluster.Guard{{Path: "claims/a/1"}}, Path: "claims/a/1", Value: []byte("z")}}, here, rpctypes.ErrNoSpace); !errors.Is(err, errOpen) {
		t.Errorf("with another write there: %v; want it left open", err)
	}
}

// An alarm is told for as long as it stands, without anybody having to write.
func TestAnAlarmIsToldUntilItIsOver(t *testing.T) {
	e := etcdtest.Start(t)
	s := open(t, e.Endpoints(), tending)
	for _, alarm := range []pb.AlarmType{pb.AlarmType_NOSPACE, pb.AlarmType_CORRUPT} {
		e.SetAlarm(t, pb.AlarmRequest_ACTIVATE, alarm)
		eventually(t, "the alarm to be known", func() bool { return s.Trouble() != nil })
		says(t, s.Trouble(), alarm.String(), "stays held")
		if _, err := s.Commit(timeout(t), []cluster.Op{put("claims/a/1")}); !errors.Is(err, ErrAlarm) || !errors.Is(err, cluster.ErrRefused) {
			t.Errorf("%v: commit: %v; want it refused for the alarm", alarm, err)
		}
		e.SetAlarm(t, pb.AlarmRequest_DEACTIVATE, alarm)
		eventually(t, "the alarm to be over", func() bool { return s.Trouble() == nil })
		commit(t, s, put("claims/a/1"))
	}
}
