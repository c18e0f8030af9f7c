package resources

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/drm-cluster/drm/internal/testing/spectest"
)

// requiredFields says what each kind requires. The schemas don't, because it depends on other fields.
var requiredFields = map[string]string{
	"http_poll": "Only `url` is required.",
	"redis":     "`url` is required, with `channels`, `patterns`, `stream.key` or `list.key`, according to `mode`.",
	"source":    "`url` and `kind` are required.",
	"trim":      "No field is required.",
	"webhook":   "`url` is required, with `topics` or `source`.",
	"websocket": "`url` or `url_from` is required.",
}

// lateDefaults has the defaults that the schemas lack, because they are applied after decoding.
var lateDefaults = map[string]any{"weight": 1, "min_version": "1.2"}

// docs/reference has every field of every kind, as the schemas describe it.
func TestDocsReference(t *testing.T) {
	shared := loadSharedObjects(t)
	check := func(name, title, intro string, write func(*referencePage)) {
		p := &referencePage{shared: shared}
		fmt.Fprintf(p, "<!-- Generated from the files fields.txt by: %s -->\n\n# %s\n\n%s\nSee also the [notation](README.md#notation).\n", updateCommand, title, intro)
		write(p)
		checkGenerated(t, "../docs/reference/"+name+".md", p.String())
	}
	common, feed := &schemaNode{Properties: maps.Clone(shared)}, loadSchema(t, "websocket")
	delete(common.Properties, "sink")
	for _, name := range []string{"filter", "id", "items", "paused", "prefers", "requires", "secrets", "transform", "weight"} {
		common.Properties[name] = feed.Properties[name]
	}
	check("common", "Common fields", "Each kind's reference says which of these it has. The [manual](../kinds/README.md) has examples.", func(p *referencePage) {
		p.shared = nil
		p.writeFields(common)
	})
	check("sinks", "Fields of `sink`", formatProse(shared["sink"].Description)+" The [manual](../sinks.md) has examples.", func(p *referencePage) {
		p.writeTypes("##", "sink", shared["sink"])
	})
	for _, kind := range Names() {
		check(kind, "Fields of `"+kind+"`", requiredFields[kind]+" The [manual](../kinds/"+kind+".md) has examples.", func(p *referencePage) {
			root := loadSchema(t, kind)
			p.linkEqualFields(root, common, "[Common fields](common.md)")
			if kind == "source" {
				poll := loadSchema(t, "http_poll")
				p.linkEqualFields(root, poll, "As in [`http_poll`](http_poll.md)")
				p.models = map[string]model{"pagination": {poll.Properties["pagination"], "As in [`http_poll`](http_poll.md#pagination)"}}
			}
			if request := root.Properties["url_from"]; request != nil {
				same := model{request, "Described under [`url_from`](#url_from)"}
				p.models = map[string]model{"keepalive_http": same, "subscribe_http": same}
			}
			p.writeFields(root)
		})
	}
}

// The reference shows the defaults of spectest, which each kind's tests compare with what a minimal spec parses to.
func TestDocsReferenceDefaults(t *testing.T) {
	var compare func(path string, n *schemaNode, spec map[string]any)
	compare = func(path string, n *schemaNode, spec map[string]any) {
		for name, field := range n.findObject().Properties {
			if members, ok := spec[name].(map[string]any); ok {
				compare(path+"."+name, field, members)
				continue
			}
			got, want := field.formatDefault(name), formatValue(spec[name])
			isEmpty := got == "" && (want == "`\"\"`" || want == "`[]`")
			isRequired := slices.Contains([]string{"url", "kind", "topics", "channels"}, name)
			if got != want && spec[name] != nil && !isEmpty && !isRequired {
				t.Errorf("the reference gives %s.%s the default %q; want %s", path, name, got, want)
			}
		}
	}
	for _, kind := range Names() {
		var spec map[string]any
		if err := json.Unmarshal([]byte(spectest.Read(t, kind).Examples[0]), &spec); err != nil {
			t.Fatal(err)
		}
		compare(kind, loadSchema(t, kind), spec)
	}
}

// referencePage builds a page of docs/reference.
type referencePage struct {
	strings.Builder
	shared map[string]*schemaNode // objects that get a link in place of their fields
	models map[string]model       // by the name of a section
}

// model is an object that is described elsewhere. A section links to it in place of the fields that are the same.
type model struct {
	object *schemaNode
	link   string
}

// linkEqualFields removes the fields from n that are the same in other, and lists their names after link.
func (p *referencePage) linkEqualFields(n, other *schemaNode, link string) {
	var names []string
	for _, name := range n.listNames() {
		if encodeJSON(n.Properties[name]) == encodeJSON(other.Properties[name]) {
			names = append(names, name)
			delete(n.Properties, name)
		}
	}
	fmt.Fprintf(p, "\n%s: `%s`.\n", link, strings.Join(names, "`, `"))
}

// writeFields writes a table of the simple fields of n, and a section for each field that has members.
func (p *referencePage) writeFields(n *schemaNode) {
	var simple, objects []string
	for _, name := range n.listNames() {
		field := n.Properties[name]
		if rows := p.listRows("", name, field); len(rows) > 1 || field.hasTypes() && !field.hasShapeOf(p.shared[name]) {
			objects = append(objects, name)
		} else {
			simple = append(simple, rows...)
		}
	}
	p.writeTable(simple)
	for _, name := range objects {
		field := n.Properties[name]
		fmt.Fprintf(p, "\n## `%s`\n\n%s\n", name, formatProse(field.Description))
		if m, ok := p.models[name]; ok {
			p.linkEqualFields(field.findObject(), m.object, m.link)
		}
		if field.hasTypes() {
			p.writeTypes("###", name, field)
		} else {
			p.writeTable(p.listRows("", name, field)[1:])
		}
	}
}

// writeTypes writes an object whose fields depend on its member "type": first the fields of all types, then a section
// for each type that has more. Types with the same fields share one. level is the prefix of the headings.
func (p *referencePage) writeTypes(level, name string, n *schemaNode) {
	selector := &schemaNode{Type: "string", Description: n.AnyOf[0].Properties["type"].Description}
	for _, one := range n.AnyOf {
		selector.Enum = append(selector.Enum, one.findTypeName())
	}
	var rows [][]string // by type
	count := map[string]int{}
	for i, one := range n.AnyOf {
		fields := maps.Clone(one.Properties)
		fields["type"] = selector
		rows = append(rows, p.listRows("", name, &schemaNode{Properties: fields})[1:])
		for _, row := range rows[i] {
			count[row]++
		}
	}
	p.writeTable(slices.DeleteFunc(slices.Clone(rows[0]), func(row string) bool { return count[row] < len(rows) }))
	var tables []string
	owners := map[string][]string{} // by table
	for i, typeName := range selector.Enum {
		table := strings.Join(slices.DeleteFunc(rows[i], func(row string) bool { return count[row] == len(rows) }), "")
		if table != "" && owners[table] == nil {
			tables = append(tables, table)
		}
		owners[table] = append(owners[table], typeName)
	}
	for _, table := range tables {
		fmt.Fprintf(p, "\n%s Type `%s`\n", level, strings.Join(owners[table], "` or `"))
		p.writeTable([]string{table})
	}
}

func (p *referencePage) writeTable(rows []string) {
	fmt.Fprintf(p, "\n| Field | Type and limits | Default | Meaning |\n| --- | --- | --- | --- |\n%s", strings.Join(rows, ""))
}

// listRows returns the table row of the field prefix+name, followed by those of its members.
func (p *referencePage) listRows(prefix, name string, n *schemaNode) []string {
	path, form, object := prefix+name, n.formatType()+n.formatLimits(), n.findObject()
	if n.hasShapeOf(p.shared[name]) {
		form, object = fmt.Sprintf("[%s](common.md#%[1]s)", name), &schemaNode{}
		if name == "sink" {
			form = "[sink](sinks.md)"
		}
	}
	meaning := formatProse(formSentence.ReplaceAllString(n.Description, ""))
	for _, value := range append([]string{"true", "false"}, n.Enum...) {
		meaning = strings.ReplaceAll(meaning, ". "+value+": ", ".<br>`"+value+"`: ")
		if rest, ok := strings.CutPrefix(meaning, value+": "); ok {
			meaning = "`" + value + "`: " + rest
		}
	}
	rows := []string{fmt.Sprintf("| `%s` | %s | %s | %s |\n", path, form, n.formatDefault(name), meaning)}
	if n.Items != nil {
		path += "[]"
	}
	for _, member := range object.listNames() {
		rows = append(rows, p.listRows(path+".", member, object.Properties[member])...)
	}
	return rows
}

func (n *schemaNode) hasTypes() bool { return len(n.AnyOf) > 0 && n.AnyOf[0].findTypeName() != "" }

func (n *schemaNode) isSecret() bool {
	return len(n.AnyOf) > 0 && n.AnyOf[len(n.AnyOf)-1].Properties["from_env"] != nil
}

// findObject returns the schema whose fields are listed below n: that of a list's elements, of the alternative that is
// an object, or n itself.
func (n *schemaNode) findObject() *schemaNode {
	switch {
	case n.Items != nil:
		return n.Items.findObject()
	case len(n.AnyOf) > 0 && !n.isSecret() && !n.hasTypes():
		return n.AnyOf[len(n.AnyOf)-1]
	}
	return n
}

var (
	// formSentence matches the end of a description, which has the form and limits that JSON Schema has no keywords for.
	formSentence = regexp.MustCompile(`(?: It is |^)a (\w+) as a string, such as "[^"]*"(?:; minimum (\S+); maximum (\S+?))?\.?$`)
	isExpression = regexp.MustCompile(`(^An|: an) expression`).MatchString
	excludesZero = regexp.MustCompile(`^, [0.]*[1-9]`).MatchString // of a result of formatLimits
	// codeWord matches the parts of a description that are shown as code.
	codeWord = regexp.MustCompile(strings.Join([]string{
		`[\w.]+( (==|\?|:) ('\w+'|[\w.]*\w))+`, // expressions
		`\$?\{[^{}]*\}(:[\w:]+)?`,              // placeholders and JSON
		`--[a-z-]+`,                            // flags
		`\w+://([\w@:/]*\w)?`,                  // URLs
		`[\w./]*([_*$@#]|<\w+>|[a-z]\.[a-zA-Z])([\w/*<>]|\.[\w*])*`, // names of fields, and words that Markdown would interpret
	}, "|"))
)

// formatType returns the name of n's type, in the notation of docs/reference/README.md.
func (n *schemaNode) formatType() string {
	switch form := formSentence.FindStringSubmatch(n.Description); {
	case form != nil:
		return form[1]
	case n.Const != "" || n.Enum != nil:
		return "`" + cmp.Or(n.Const, strings.Join(n.Enum, "`, `")) + "`"
	case n.isSecret():
		return "secret"
	case n.Items != nil:
		return "list of " + n.Items.formatType() + "s"
	case n.Values.schema != nil:
		return "map of " + n.Values.schema.formatType() + "s"
	case len(n.AnyOf) > 0 && n.AnyOf[0].Type == "string":
		return "template"
	case n.Type == "string" && isExpression(n.Description):
		return "expression"
	}
	return cmp.Or(n.Type, "object")
}

// formatLimits returns a suffix for the type, such as ", 1s to 24h", or "".
func (n *schemaNode) formatLimits() string {
	low, high := string(n.Minimum), string(n.Maximum)
	if form := formSentence.FindStringSubmatch(n.Description); form != nil {
		low, high = form[2], form[3]
	}
	if low == "" {
		return ""
	}
	return ", " + low + " to " + high
}

// formatDefault returns the default of the field name, or "" if it is empty. The schemas omit zero values.
func (n *schemaNode) formatDefault(name string) string {
	zero := map[string]any{"boolean": false, "integer": 0, "number": 0, "duration": "0s", "size": "0B"}
	if excludesZero(n.formatLimits()) { // the field's text says what applies without it
		zero = nil
	}
	for _, value := range []any{n.Default, lateDefaults[name], zero[n.formatType()]} {
		if value != nil {
			return formatValue(value)
		}
	}
	return ""
}

var quotedDuration = regexp.MustCompile(`"(\d+[hms])+"`)

// formatValue returns value as JSON in a code span, with durations in their shortest form: 1h for 1h0m0s.
func formatValue(value any) string {
	text := quotedDuration.ReplaceAllStringFunc(encodeJSON(value), func(quoted string) string {
		d, _ := time.ParseDuration(strings.Trim(quoted, `"`)) // the pattern admits only durations
		return `"` + strings.NewReplacer("h0m0s", "h", "m0s", "m").Replace(d.String()) + `"`
	})
	return "`" + strings.ReplaceAll(text, ",", ", ") + "`"
}

// formatProse converts a description from plain text to Markdown that fits into a table cell.
func formatProse(text string) string {
	return strings.NewReplacer("|", `\|`, "``", "").Replace(codeWord.ReplaceAllString(text, "`$0`"))
}
