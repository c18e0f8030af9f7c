package secrets

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"

	"github.com/drm-cluster/drm/internal/base/mask"
)

func TestSetHidesTheSecretsOfItsRun(t *testing.T) {
	file := mask.Reference{Name: t.TempDir(), IsFile: true}
	s := NewSet(fmt.Appendf(nil, `{"url": "ws://h/?token=literal&page=first", "a": {"from_file": %q}, "b": {"from_env": "UNREAD"}}`, file.Name))
	t.Setenv("UNREAD", "unread")
	RecordRead(mask.Reference{Name: "OTHER"}, "another")
	for _, value := range []string{"forgotten", "rotated", "previous", "current", "current"} {
		RecordRead(file, value)
	}
	s.Add("token", "issued")
	s.AddFrom("url", "ws://h/?ticket=single&page=second")
	const text = "literal first unread another forgotten rotated previous current issued single second"
	if got, want := s.Hide(text), "xxxxx first unread another forgotten xxxxx xxxxx xxxxx xxxxx xxxxx second"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// A spec that etcdctl has stored may begin with a byte order mark.
func TestSetReadsASpecWithAByteOrderMark(t *testing.T) {
	RecordRead(mask.Reference{Name: "MARKED"}, "horse")
	s := NewSet([]byte("\ufeff" + `{"headers": {"A": {"from_env": "MARKED"}}}`))
	if got, want := s.Hide("bad key horse"), "bad key xxxxx"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestHideErrorKeepsTheChain(t *testing.T) {
	s := NewSet([]byte(`{"password": "horse"}`))
	if err := s.HideError(fmt.Errorf("horse: %w", io.EOF)); err.Error() != "xxxxx: EOF" || !errors.Is(err, io.EOF) {
		t.Errorf("got %q, want the password masked and io.EOF wrapped", err)
	}
	if err := s.HideError(io.EOF); err != io.EOF { //nolint:errorlint // the same value, not a wrapper
		t.Errorf("got %#v, want io.EOF itself", err)
	}
}

func TestHideResultParsesNothingForAStop(t *testing.T) {
	s := NewSet([]byte(`{"password": "horse"}`))
	ctx, stop := context.WithCancelCause(t.Context())
	stop(io.EOF)
	if err := s.HideResult(ctx, io.EOF); !errors.Is(err, io.EOF) || s.spec == nil {
		t.Errorf("got %v, and the spec is parsed: %v; want io.EOF without parsing", err, s.spec == nil)
	}
	if err := s.HideResult(ctx, fmt.Errorf("horse: %w", io.EOF)); err.Error() != "xxxxx: EOF" {
		t.Errorf("got %q, want the password masked", err)
	}
}

// A text that was hidden before is checked again once there is a new secret.
func TestSetHidesARepeatedText(t *testing.T) {
	const text = "refused issued"
	s := NewSet([]byte("{}"))
	before := s.Hide(text)
	s.Add("token", "issued")
	if after := s.Hide(text); before != text || after != "refused xxxxx" {
		t.Errorf("want the token hidden once it is known, got %q and then %q", before, after)
	}
}
