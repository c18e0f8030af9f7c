package main

import (
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"strings"

	"github.com/drm-cluster/drm/internal/base/text"
)

// An environment file may use only the syntax on which systemd, Docker and shells agree.

// envPrefixes are the name prefixes of the variables that drm reads.
var envPrefixes = []string{"DRM_", "ETCDCTL_"}

var (
	// envAssignment matches a line that sets a variable.
	envAssignment = regexp.MustCompile(`^(?:export\s+)?([A-Za-z_][A-Za-z0-9_]*)=(.*)$`)
	// otherAssignment matches the start of a line that gives a variable a value. It doesn't match the padded last line
	// of a key in Base64, which must not be logged as a name.
	otherAssignment = regexp.MustCompile(`^\s*(?:export\s+)?(\w+)\s*=[\s"']*[^\s"'=]`)
	// mentionsVariable matches a line that names a drm or etcdctl variable, in any spelling.
	mentionsVariable = regexp.MustCompile(`(?i)^[^=#]*\b(?:DRM|ETCDCTL)[_-]\w*`)
	// nestedAssignment matches a value that is itself an assignment, as after Environment= in a systemd unit.
	nestedAssignment = regexp.MustCompile(`^["']?(?:DRM|ETCDCTL)_\w+=`)
	// secondAssignment matches another assignment on the same line.
	secondAssignment = regexp.MustCompile(`\s(?:DRM|ETCDCTL)_\w+=`)
	// hiddenAssignment matches an assignment that some editors show on a line of its own, though it isn't.
	hiddenAssignment = regexp.MustCompile(`[\x{85}\x{2028}\x{2029}]\s*(?:export\s+)?(?:DRM|ETCDCTL)_\w+=`)
	// trailingComment matches the text that may follow a quoted value.
	trailingComment = regexp.MustCompile(`^\s*(#.*)?$`)
)

// parseEnvFile returns the DRM_ and ETCDCTL_ variables in the file at path, and the names of all others. It returns an
// error if systemd, Docker and shells would parse one of the former differently, or if an assignment is malformed.
// Errors never contain a value.
func parseEnvFile(path string) (vars map[string]string, others []string, err error) {
	lines, err := text.ReadLines(path)
	if err != nil {
		return nil, nil, err
	}
	vars = map[string]string{}
	for n, line := range lines {
		if hiddenAssignment.MatchString(line) {
			return nil, nil, fmt.Errorf("%s:%d: a variable follows a Unicode line separator; end lines with LF, CRLF or CR", path, n+1)
		}
		name, value, err := parseEnvLine(strings.TrimSpace(line))
		if err != nil {
			return nil, nil, fmt.Errorf("%s:%d: %w", path, n+1, err)
		}
		if value != "" { // an empty variable counts as unset
			vars[name] = value
		} else if parts := otherAssignment.FindStringSubmatch(line); name == "" && parts != nil {
			others = append(others, parts[1])
		}
	}
	return vars, others, nil
}

// warnOfIgnoredVariables logs the variables of the env file that have no effect: they aren't drm's, and no service
// manager has put them into the environment. drm doesn't export them, because every spec could then read them.
func (s *etcdSettings) warnOfIgnoredVariables(log *slog.Logger) {
	if s.envFile == "" {
		return
	}
	_, others, _ := parseEnvFile(s.envFile) // reading the settings reports an error
	if ignored := slices.DeleteFunc(others, func(name string) bool { return s.env[name] != "" }); len(ignored) > 0 {
		log.Warn("the env file sets only DRM_ and ETCDCTL_ variables; others are ignored", "file", s.envFile, "ignored", strings.Join(ignored, ","),
			"hint", "set them in the environment of the process; with systemd, in the unit's EnvironmentFile, which is /etc/drm/secrets.env for drm.service")
	}
}

// parseEnvLine returns the variable that line sets. The name is empty for blank lines, comments and other programs'
// variables.
func parseEnvLine(line string) (name, value string, err error) {
	if line == "" || strings.HasPrefix(line, "#") || strings.HasPrefix(line, ";") {
		return "", "", nil
	}
	parts := envAssignment.FindStringSubmatch(line)
	if parts == nil {
		start, _, assigned := strings.Cut(line, "=")
		if names := mentionsVariable.FindString(line); names != "" {
			return "", "", fmt.Errorf("%q is not a valid assignment; write DRM_NAME=value", text.EscapeControls(names))
		}
		if !assigned {
			start, _, _ = strings.Cut(start, " ")
			return "", "", fmt.Errorf("the line that begins with %q is not of the form DRM_NAME=value", start)
		}
		return "", "", nil
	}
	name = parts[1]
	upper := strings.ToUpper(name)
	if !slices.ContainsFunc(envPrefixes, func(prefix string) bool { return strings.HasPrefix(upper, prefix) }) {
		if inner := nestedAssignment.FindString(parts[2]); inner != "" {
			return "", "", fmt.Errorf("%q is not a valid assignment; write DRM_NAME=value", name+"="+strings.TrimSuffix(inner, "="))
		}
		return "", "", nil
	}
	if name != upper {
		return "", "", fmt.Errorf("%s must be in upper case; write %s", name, upper)
	}
	if value, err = unquoteEnvValue(strings.TrimSpace(parts[2])); err != nil {
		return "", "", fmt.Errorf("%s %w", name, err)
	}
	return name, value, nil
}

// unquoteEnvValue removes the quotes and escapes from a value. It rejects syntax that is ambiguous between systemd,
// Docker and shells.
func unquoteEnvValue(s string) (string, error) {
	if s == "" || s[0] != '\'' && s[0] != '"' {
		switch {
		case secondAssignment.MatchString(s):
			return "", errors.New("has another variable in its value; use one line per variable, or quote the value")
		case strings.Contains(s, " #") || strings.Contains(s, "\t#"):
			return "", errors.New("has a # in its value, which shells treat as a comment; quote the value, or move the comment to its own line")
		case strings.HasSuffix(s, `\`):
			return "", errors.New(`ends in \, which systemd and shells treat as a line continuation; use one line, or single quotes for a literal \`)
		}
		return s, checkNoExpansion(s)
	}
	quote, value := s[0], strings.Builder{}
	for i := 1; i < len(s); i++ {
		switch c := s[i]; {
		case c == quote && !trailingComment.MatchString(s[i+1:]):
			return "", errors.New("has text after its closing quote; write the value in one pair of quotes")
		case c == quote && quote == '"':
			return value.String(), checkNoExpansion(strings.ReplaceAll(s[:i], `\$`, ""))
		case c == quote:
			return value.String(), nil
		case c == '\\' && quote == '"' && i+1 < len(s) && strings.IndexByte("\"\\$`", s[i+1]) >= 0:
			i++
			value.WriteByte(s[i])
		default:
			value.WriteByte(c)
		}
	}
	return "", errors.New("has a quote that is not closed on the same line")
}

// checkNoExpansion returns an error if s contains ${…}, which shells expand, but systemd and Docker don't.
func checkNoExpansion(s string) error {
	if _, after, found := strings.Cut(s, "${"); found && strings.Contains(after, "}") {
		return errors.New("has a ${…}, which is not expanded here; write the actual value, or use single quotes for a literal ${…}")
	}
	return nil
}
