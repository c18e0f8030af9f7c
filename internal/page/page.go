// Package page is what a node shows to browsers: who holds what, and what happened. Its files are the whole of it, as
// they are in the program, with no step that builds them and nothing from elsewhere.
//
// index.html says by itself how the cluster is, as of when it was asked for. page.js, which draws everything, takes
// that over with what data.js fetches from the API.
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

//go:embed index.html page.css *.js views/*.js
var files embed.FS

// Files lists the style sheet and the scripts that index.html loads, as paths relative to it.
var Files = listFiles()

func listFiles() []string {
	// Glob fails only if the pattern is malformed.
	shared, _ := fs.Glob(files, "*.js")
	views, _ := fs.Glob(files, "views/*.js")
	return slices.Concat([]string{"page.css"}, shared, views)
}

// View is what index.html says.
type View struct {
	Node        string // which serves it
	Environment Environment
	May         string         // what whoever asks may do, with commas between
	MayTail     bool           // the caller may read the messages of resources
	Known       bool           // whoever asks has shown who it is, or need not
	Dev         bool           // the cluster is that of drm dev
	Error       string         // why nothing is known of the cluster
	Stale       *cluster.Stale // nil: the view is fresh
	Nodes       []cluster.NodeInfo
	Total       int
	Resources   []Row  // the first, or those that need somebody
	StateWords  string // the words that a search for a state knows, separated by spaces
}

// Row is one resource in a View.
type Row struct{ Resource, Phase, State, Holder, Reason string }

// Nobody counts the resources that nobody holds.
func (v View) Nobody() (n int) {
	for _, r := range v.Resources {
		if r.Holder == "" && r.Phase != "paused" {
			n++
		}
	}
	return n
}

// Ill counts those in trouble.
func (v View) Ill() (n int) {
	for _, r := range v.Resources {
		if r.Holder != "" && r.Phase == "troubled" {
			n++
		}
	}
	return n
}

var indexTemplate = sync.OnceValue(func() *template.Template { return template.Must(template.ParseFS(files, "index.html")) })

// Write answers with index.html. The page may go on at the other nodes when this one has gone: it may ask them whether
// they are there, and nothing else.
func Write(w http.ResponseWriter, v View) error {
	var body bytes.Buffer
	if err := indexTemplate().Execute(&body, v); err != nil {
		return fmt.Errorf("write page: %w", err)
	}
	w.Header().Set("Content-Security-Policy", buildCSP(v.Nodes))
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	_, err := w.Write(body.Bytes())
	return err
}

// contentTypes are said here, since those of package mime are whatever the machine has been told.
var contentTypes = map[string]string{".css": "text/css", ".js": "text/javascript"}

// File answers with one of Files.
func File(w http.ResponseWriter, name string) error {
	body, err := files.ReadFile(name)
	if err != nil {
		return fmt.Errorf("write page: %w", err)
	}
	w.Header().Set("Content-Type", contentTypes[path.Ext(name)]+"; charset=utf-8")
	_, err = w.Write(body)
	return err
}

// maxProbedNodes is how many other nodes the page may look for: all of a small cluster, and enough of a large one.
const maxProbedNodes = 20

// buildCSP has the browser run, load and call nothing but the node's own, whatever should ever become markup.
func buildCSP(nodes []cluster.NodeInfo) string {
	sources := []string{"'self'"}
	for _, n := range nodes {
		// An address is a node's own word, and may hold anything.
		address, err := url.Parse(n.URL())
		if err != nil || address.Host == "" || strings.ContainsAny(address.Host, " ;,*'\"") || len(sources) > maxProbedNodes {
			continue
		}
		sources = append(sources, address.Scheme+"://"+address.Host+"/livez")
	}
	return "default-src 'none'; script-src 'self'; style-src 'self'; img-src data:; connect-src " + strings.Join(sources, " ") +
		"; form-action 'self'; base-uri 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"
}

// Environment is where a cluster runs, for people to see before they do something there.
type Environment struct {
	Name   string `json:"name"`
	Colour string `json:"colour"` // one of Colours
}

// Colours are those that an environment can have: white is read well on each. Where it is red, a mistake is expensive,
// and the page asks once more.
var Colours = []string{"red", "purple", "blue", "green", "grey"}

// maxNameLength is how long a name may be: it stands at the top of each view.
const maxNameLength = 40

// ParseEnvironment reads a name, and a colour after = if it is to have one.
func ParseEnvironment(text string) (Environment, error) {
	name, colour, coloured := strings.Cut(text, "=")
	if !coloured {
		colour = "grey"
	}
	switch {
	case text == "":
		return Environment{}, nil
	case name == "" || len(name) > maxNameLength:
		return Environment{}, fmt.Errorf("environment is %q; write a name of at most %d letters and a colour, such as production=red", text, maxNameLength)
	case !slices.Contains(Colours, colour):
		return Environment{}, fmt.Errorf("environment has the colour %q; there are %s", colour, strings.Join(Colours, ", "))
	}
	return Environment{name, colour}, nil
}
