package sample

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/drm-cluster/drm/internal/base/mask"
	"github.com/drm-cluster/drm/internal/base/text"
	"github.com/drm-cluster/drm/internal/specs"
)

// StandIn takes the place of secrets and tokens. It is valid base64, as some keys must be.
const StandIn = "xxxxxxxx"

// replaceSecrets returns the spec with stand-ins for its secrets, so that none needs to be set, and nothing computed
// from one is valid. It remembers the values that it can read, because a sample may quote them. It also fills r.fields.
func (r *Run) replaceSecrets() []byte {
	spec := bytes.TrimSpace(text.OrBytes(r.Spec))
	r.secrets, _ = mask.ListSecrets(string(spec))
	keyField := regexp.MustCompile(`\.secrets\.|\.signing\.keys\[\d+\]\.secret$`)
	return rewriteJSON(spec, "", func(path string, value []byte) []byte {
		var secret specs.Secret
		if (value[0] == '{' || keyField.MatchString(path)) && secret.UnmarshalJSON(value) == nil {
			actual, _ := secret.Read() // empty if it is not available here
			r.secrets = append(r.secrets, actual)
			switch {
			case strings.HasSuffix(path, ".auth.seed"), strings.HasSuffix(path, ".auth.creds"):
				return value // only a connection to NATS would read it
			case strings.Contains(path, ".signing.keys["):
				return strconv.AppendQuote(nil, "whsec_"+strings.Repeat(StandIn, 4))
			}
			return strconv.AppendQuote(nil, StandIn)
		}
		if f := (field{path: path}); json.Unmarshal(value, &f.text) == nil {
			r.fields = append(r.fields, f)
		}
		return nil
	})
}

// rewriteJSON returns valid JSON with each value replaced by the result of replace. If that is nil, it continues with
// the value's members or elements. Paths have the form .a[0].b.
func rewriteJSON(value []byte, path string, replace func(path string, value []byte) []byte) []byte {
	if replaced := replace(path, value); replaced != nil {
		return replaced
	}
	var out []byte
	dec, copied := json.NewDecoder(bytes.NewReader(value)), 0
	opening, _ := dec.Token()
	for i := 0; dec.More(); i++ {
		inner := fmt.Sprintf("%s[%d]", path, i)
		if opening == json.Delim('{') {
			name, _ := dec.Token()
			inner = fmt.Sprint(path, ".", name)
		}
		var member json.RawMessage
		if dec.Decode(&member) != nil {
			break
		}
		end := int(dec.InputOffset())
		out = append(append(out, value[copied:end-len(member)]...), rewriteJSON(member, inner, replace)...)
		copied = end
	}
	return append(out, value[copied:]...)
}

// hideSecrets masks the known secrets in a step.
func (r *Run) hideSecrets(s *Step) {
	s.ID, s.Text, s.Expression, s.Data = r.maskText(s.ID), r.maskText(s.Text), r.maskText(s.Expression), r.maskText(s.Data)
	for _, lines := range [][]string{s.Saw, s.Headers} {
		for i := range lines {
			lines[i] = r.maskText(lines[i])
		}
	}
}

// maskText is mask.Values for a text of any length. It cuts the text into parts where a secret is unlikely to be.
func (r *Run) maskText(s string) string {
	const maxPart = 8 << 10 // the most that mask.Values keeps
	var masked strings.Builder
	for s != "" {
		end := min(len(s), maxPart)
		if at := strings.LastIndexAny(s[:end], "\",<\n"); end < len(s) && at > 0 {
			end = at
		}
		masked.WriteString(mask.Values(s[:end], r.secrets))
		s = s[end:]
	}
	return masked.String()
}
