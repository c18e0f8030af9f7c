//go:build linux && e2e

package integration

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/drm-cluster/drm/internal/testing/long"
	"github.com/drm-cluster/drm/internal/testing/manual"
)

// stage is a cluster on which situations follow each other. Each begins with what the previous one has left.
type stage struct {
	name         string
	members      int      // of etcd
	etcdFlags    []string // in addition to those of newSite
	nodeFlags    []string
	certificates bool // nodes and commands log in to etcd with certificates, instead of passwords
	situations   []situation
}

// situation is the occasion for one section of the runbooks, or of the page on troubleshooting.
type situation struct {
	section string      // the heading, which for a runbook is its alert
	cause   func(*site) // brings the situation about; nil if an earlier one has
	// adapt has pairs of old and new text for the alert's expression, so that it doesn't take minutes to become true.
	adapt []string
	fill  []string // pairs of a placeholder and its value
	steps []step   // one for each command of the section
	after func(*site)
}

// step is a command of a runbook, and its expected result.
type step struct {
	command string // as the manual prints it; one that begins with / is a GET request to NODE, or else to n1
	want    string // a pattern for its output
	code    int
	role    string      // default: onCallRole; the section must name any other
	fill    []string    // like situation.fill, and takes precedence
	before  func(*site) // does what the runbook says in words before this command
}

// isCommand matches the inline code of the runbooks that needs a step. The commands of systemd and Kubernetes don't.
var isCommand = regexp.MustCompile(`^((sudo )?(drm|etcdctl|etcdutl|curl|openssl) |/(debug|v1|readyz|livez|metrics))`)

// findCommands returns the distinct commands in a section's inline code and blocks, sorted.
func findCommands(section string) (commands []string) {
	for _, block := range manual.FencedBlock.FindAllStringSubmatch(section, -1) {
		for line := range strings.Lines(block[1]) {
			commands = append(commands, strings.TrimSpace(line))
		}
	}
	for _, code := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(manual.FencedBlock.ReplaceAllString(section, ""), -1) {
		if text := strings.Join(strings.Fields(code[1]), " "); isCommand.MatchString(text) {
			commands = append(commands, text)
		}
	}
	slices.Sort(commands)
	return slices.Compact(commands)
}

// readAlerts returns the expression of each shipped alert.
func readAlerts(t *testing.T) map[string]string {
	t.Helper()
	var file struct {
		Groups []struct {
			Rules []struct{ Alert, Expr string }
		}
	}
	text, err := os.ReadFile("../../deploy/prometheus/rules.yml")
	if err == nil {
		err = yaml.Unmarshal(text, &file)
	}
	if err != nil {
		t.Fatal(err)
	}
	alerts := map[string]string{}
	for _, group := range file.Groups {
		for _, rule := range group.Rules {
			alerts[rule.Alert] = rule.Expr
		}
	}
	return alerts
}

// Every alert has a situation in stages, and every command of docs/runbooks.md and docs/reference/runbooks.md a step.
func TestRunbooksAreCovered(t *testing.T) {
	t.Parallel()
	sections, tested := manual.ReadSections(t, "reference/runbooks.md"), map[string][]string{}
	for heading, text := range manual.ReadSections(t, "runbooks.md") {
		sections[heading] += text
	}
	for _, stage := range stages {
		for _, situation := range stage.situations {
			commands := append([]string{}, tested[situation.section]...)
			for _, step := range situation.steps {
				commands = append(commands, step.command)
				if step.role != "" && !strings.Contains(sections[situation.section], "`"+step.role+"`") {
					t.Errorf("%s doesn't say that %s needs `%s`", situation.section, step.command, step.role)
				}
			}
			slices.Sort(commands)
			tested[situation.section] = slices.Compact(commands)
		}
	}
	for alert := range readAlerts(t) {
		if tested[alert] == nil {
			t.Errorf("the alert %s has no situation in runbooks_situations_test.go", alert)
		}
	}
	for heading := range tested {
		if _, ok := sections[heading]; !ok {
			t.Errorf("the runbooks have no section %q", heading)
		}
	}
	for heading, text := range sections {
		if commands := findCommands(text); !slices.Equal(commands, tested[heading]) {
			t.Errorf("%s has the commands %q, and runbooks_situations_test.go runs %q", heading, commands, tested[heading])
		}
	}
}

// In the situation of each alert, its expression is true in Prometheus, and the commands of its runbook work with the
// permissions of on-call.
func TestRunbooks(t *testing.T) {
	long.SkipUnlessLong(t)
	t.Parallel()
	alerts := readAlerts(t)
	for _, stage := range stages {
		t.Run(stage.name, func(t *testing.T) {
			t.Parallel()
			s := newSite(t, stage.members, stage.etcdFlags...)
			s.Flags = append(s.Flags, stage.nodeFlags...)
			if stage.certificates {
				s.requireCertificates()
			}
			s.startNode("n1")
			s.startNode("n2")
			s.putResources(0, 4)
			s.awaitBalance(2, 4)
			m := startMonitor(s.world, nil)
			m.setTargets(s.addresses)
			s.monitor = m
			s.awaitQuery("count(sum by (instance) (drm_cluster_nodes) == 2) == 2", time.Now())
			for alert, expression := range alerts {
				s.eventually(alert+" is false of a healthy cluster", func() (bool, string) {
					series := m.query(expression)
					return len(series) == 0, fmt.Sprintf("%s", series)
				})
			}
			for _, situation := range stage.situations {
				s.play(situation, alerts[situation.section])
			}
		})
	}
}

// play brings a situation about, waits until expression is true unless it is empty, and runs the steps.
func (s *site) play(situation situation, expression string) {
	began := time.Now()
	s.t.Logf("=== %s", situation.section)
	if situation.cause != nil {
		s.causedAt = began
		situation.cause(s)
	}
	if expression != "" {
		s.awaitQuery(strings.NewReplacer(situation.adapt...).Replace(expression), s.causedAt)
	}
	for _, step := range situation.steps {
		if step.before != nil {
			step.before(s)
		}
		fill := strings.NewReplacer(slices.Concat(step.fill, situation.fill, []string{"NODE", "n1"})...)
		command := fill.Replace(step.command)
		if strings.HasPrefix(command, "/") {
			address := s.addresses[fill.Replace("NODE")]
			if strings.HasPrefix(command, "/debug/") {
				address = s.debugAddress
			}
			command = fmt.Sprintf(`curl -sS -H "Authorization: Bearer $DRM_TOKEN" 'http://%s%s'`, address, command)
		}
		s.expectShell(cmp.Or(step.role, onCallRole), command, step.code, step.want)
	}
	if situation.after != nil {
		situation.after(s)
	}
	s.t.Logf("%s took %v", situation.section, time.Since(began).Round(100*time.Millisecond))
}

// awaitQuery waits until an expression has been true at some time after since.
func (s *site) awaitQuery(expression string, since time.Time) {
	s.t.Helper()
	s.eventually("Prometheus finds "+expression, func() (bool, string) {
		query := fmt.Sprintf("last_over_time((%s)[%dms:500ms])", expression, time.Since(since).Milliseconds()+1)
		return len(s.monitor.query(query)) > 0, "no series"
	})
}

// query returns the series for which an expression has a value now.
func (m *monitor) query(expression string) []json.RawMessage {
	m.w.t.Helper()
	status, body := m.get("/api/v1/query?query=" + url.QueryEscape(expression))
	if status != http.StatusOK {
		m.w.t.Fatalf("query %s: %s", expression, body)
	}
	var answer struct {
		Data struct{ Result []json.RawMessage }
	}
	m.w.must(json.Unmarshal(body, &answer))
	return answer.Data.Result
}
