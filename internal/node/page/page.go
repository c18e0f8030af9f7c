// Package page embeds the web page that a node serves to browsers. There is no build step and no external
// dependency.
//
// index.html is a template that shows the cluster as of the request, without JavaScript. page.js, the entry point of
// the ES modules, replaces that content with live data from the API. Each view is a module in views/.
package page

import (
	"bytes"
	"embed"
	"fmt"
	"html/template"
	"io/fs"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync"

	"github.com/drm-cluster/drm/cluster"
)

//go:embed *.html page.css *.js views/*.js
var files embed.FS

// Files lists the style sheet and the scripts that index.html loads, as paths relative to it.
var Files = listFiles()

func listFiles() []string {
	// Glob fails only if the pattern is malformed.
	shared, _ := fs.Glob(files, "*.js")
	views, _ := fs.Glob(files, "views/*.js")
	return slices.Concat([]string{"page.css"}, shared, views)
}

// View is the data for the index.html template.
type View struct {
	Node        string // the ID of the serving node
	Environment Environment
	User        string         // the name of the caller, if authenticated
	HasToken    bool           // the caller has sent a token, which a browser sends to no other node
	May         string         // the caller's permissions, separated by commas
	MayTail     bool           // the caller may read the messages of resources
	Known       bool           // the caller is authenticated, or the node requires no token
	Dev         bool           // the node belongs to drm dev
	Error       string         // why the cluster's state could not be read
	Stale       *cluster.Stale // nil while the node has contact with etcd
	Alarm       string         // the name of etcd's alarm, if any
	Nodes       []cluster.NodeInfo
	Total       int
	Resources   []Row  // in a large cluster, only the troubled and the unassigned ones
	StateWords  string // the values that a state: search accepts, separated by spaces

	Schedules      []Row  // only the troubled ones
	SchedulesError string // why the schedules could not be read
}

// Row is one resource or schedule in a View.
type Row struct{ Resource, Phase, State, Holder, Reason string }

// maxRepeatedReason is the length of the longest reason that a table repeats, as in components.js.
const maxRepeatedReason = 120

// Rows returns Resources, in which a long reason that an earlier row has is replaced by a reference to that row.
func (v View) Rows() []Row {
	rows, first := slices.Clone(v.Resources), map[string]string{}
	for i, r := range rows {
		if name, seen := first[r.Reason]; seen {
			rows[i].Reason = "same as " + name
		} else if len(r.Reason) > maxRepeatedReason {
			first[r.Reason] = r.Resource
		}
	}
	return rows
}

// Unassigned returns the number of unassigned resources, excluding paused ones.
func (v View) Unassigned() (n int) {
	for _, r := range v.Resources {
		if r.Holder == "" && r.Phase != "paused" {
			n++
		}
	}
	return n
}

// Failing returns the number of troubled resources that have a holder.
func (v View) Failing() (n int) {
	for _, r := range v.Resources {
		if r.Holder != "" && r.Phase == "troubled" {
			n++
		}
	}
	return n
}

var templates = sync.OnceValue(func() *template.Template { return template.Must(template.ParseFS(files, "*.html")) })

// Write renders index.html to w.
func Write(w http.ResponseWriter, v View) error {
	return writeTemplate(w, http.StatusOK, "index.html", v, v.Nodes)
}

// WriteRefusal renders the page that tells a browser why it was refused, and offers to sign in.
func WriteRefusal(w http.ResponseWriter, status int, reason string) error {
	return writeTemplate(w, status, "refusal.html", reason, nil)
}

// writeTemplate renders a template to w, with a Content-Security-Policy that lets the page probe nodes.
func writeTemplate(w http.ResponseWriter, status int, name string, data any, nodes []cluster.NodeInfo) error {
	var body bytes.Buffer
	if err := templates().ExecuteTemplate(&body, name, data); err != nil {
		return fmt.Errorf("write page: %w", err)
	}
	w.Header().Set("Content-Security-Policy", buildCSP(nodes))
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.WriteHeader(status)
	_, err := w.Write(body.Bytes())
	return err
}

// contentTypes replaces package mime, whose results depend on the machine's configuration.
var contentTypes = map[string]string{".css": "text/css", ".js": "text/javascript"}

// File writes one of Files to w.
func File(w http.ResponseWriter, name string) error {
	body, err := files.ReadFile(name)
	if err != nil {
		return fmt.Errorf("write page: %w", err)
	}
	w.Header().Set("Content-Type", contentTypes[path.Ext(name)]+"; charset=utf-8")
	_, err = w.Write(body)
	return err
}

// maxProbedNodes limits the nodes that the page may probe when its own node stops responding.
const maxProbedNodes = 20

// buildCSP returns the Content-Security-Policy. Even if markup is injected, the page can load and call only its own
// origin, and /livez of the nodes to which it may fail over.
func buildCSP(nodes []cluster.NodeInfo) string {
	sources := []string{"'self'"}
	for _, n := range nodes {
		// Nodes report their own addresses, so an address must not be able to inject a directive.
		address, err := url.Parse(n.URL())
		if err != nil || address.Host == "" || strings.ContainsAny(address.Host, " ;,*'\"") || len(sources) > maxProbedNodes {
			continue
		}
		sources = append(sources, address.Scheme+"://"+address.Host+"/livez")
	}
	return "default-src 'none'; script-src 'self'; style-src 'self'; img-src data:; connect-src " + strings.Join(sources, " ") +
		"; form-action 'self'; base-uri 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"
}

// Environment names the deployment, such as production, so that operators see where they are before they act.
type Environment struct {
	Name   string `json:"name"`
	Colour string `json:"colour"` // one of Colours
}

// Colours are the colours that an environment can have. White text is legible on each. In a red environment, the user
// must type a node's name to confirm a drain.
var Colours = []string{"red", "purple", "blue", "green", "grey"}

// maxNameLength limits an environment's name, which appears in the page's header.
const maxNameLength = 40

// ParseEnvironment parses NAME or NAME=COLOUR. The default colour is grey. An empty text yields the zero Environment.
func ParseEnvironment(text string) (Environment, error) {
	name, colour, coloured := strings.Cut(text, "=")
	if !coloured {
		colour = "grey"
	}
	switch {
	case text == "":
		return Environment{}, nil
	case name == "" || len(name) > maxNameLength:
		return Environment{}, fmt.Errorf("invalid environment %q: use a name of at most %d characters and a colour, such as production=red", text, maxNameLength)
	case !slices.Contains(Colours, colour):
		return Environment{}, fmt.Errorf("unknown environment colour %q: use one of %s", colour, strings.Join(Colours, ", "))
	}
	return Environment{name, colour}, nil
}
