package control

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/eventlog"
)

// CheckSinkName returns a warning if the sink of a built-in kind alters the id that it puts into its topic or subject,
// so that another resource may get the same name. The spec stays valid, because consumers rely on the altered name.
func CheckSinkName(key cluster.Key, spec []byte) error {
	var s struct {
		Sink struct{ Topic, Subject string }
	}
	if key.ID == "" || !IsBuiltIn(key.Kind) || !bytes.Contains(spec, []byte("{id}")) || json.Unmarshal(spec, &s) != nil {
		return nil
	}
	const problem = "{id} in sink.%[1]s gives %[2]q, which another id may give too, and their messages would mix; " +
		"write a %[1]s without {id} for this resource, or choose %[3]s"
	if strings.Contains(s.Sink.Subject, "{id}") && strings.Contains(key.ID, ".") {
		return fmt.Errorf(problem, "subject", strings.ReplaceAll(key.ID, ".", "_"), "an id without a dot")
	}
	// The text between the expressions over a message is converted, and cut to the length of a topic, piece by piece.
	topic := strings.NewReplacer("{kind}", key.Kind, "{id}", "\x00").Replace(s.Sink.Topic)
	for piece := range strings.FieldsFuncSeq(topic, func(r rune) bool { return strings.ContainsRune("${}", r) }) {
		if name := strings.ReplaceAll(piece, "\x00", key.ID); name != piece && eventlog.TopicOf(name) != name {
			return fmt.Errorf(problem, "topic", eventlog.TopicOf(name), "an id of letters, digits and . _ - that keeps the topic within 128 bytes")
		}
	}
	return nil
}
