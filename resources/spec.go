package resources

import (
	"bytes"
	"cmp"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/text"
	"github.com/drm-cluster/drm/nearest"
)

// Decode reads a spec strictly into a struct that into points to: unknown and repeated fields, null, other types than
// asked for, a ${…} that nothing fills in and anything after the object are errors. Fields that the spec leaves out
// keep their value, so defaults are set before; behind a pointer there are none but those that an UnmarshalJSON sets.
// "$schema" is allowed at the top.
//
// Struct tags bound what is taken: min and max for numbers, Duration and Size, in the notation of the
// field; oneof for strings, separated by spaces; holes:"filled" lets a string have a ${…}, which a check looks at. A
// type with UnmarshalJSON may call Decode itself: the places in its error are moved to where they are in the whole
// spec.
//
// The checks say what no field can tell alone, by Wrong, WrongIf and errors.Join. They run only if all fields could be
// read: an unreadable field has its default, and checks would complain about a value that nobody wrote. A type that
// calls Decode itself leaves checks to its caller.
//
// An error is of type *Mistakes, and has all that could not be read, or else all that the checks found, up to
// maxMistakes in one place, in the order of the text. If it is Overlooked, into has all that the spec says.
func Decode(spec []byte, into any, checks ...func() error) error {
	if bytes.HasPrefix(spec, []byte(schemaProbe)) {
		return &probeResult{reflect.ValueOf(into).Elem()}
	}
	if clean, err := text.UTF8(spec); err == nil {
		spec = clean
	}
	errs := flattenErrors(decodeSpec(spec, into))
	if !slices.ContainsFunc(errs, isFatal) {
		var found []*SpecError
		for _, check := range checks {
			found = append(found, flattenErrors(check())...)
		}
		for _, m := range found {
			m.setOffset(spec)
		}
		errs = mergeErrors(found, errs)
		errs = errs[:min(len(errs), maxErrors)]
	}
	if len(errs) == 0 {
		return nil
	}
	slices.SortStableFunc(errs, func(a, b *SpecError) int { return cmp.Compare(a.offset, b.offset) })
	for _, m := range errs {
		m.setLineAndColumn(spec)
	}
	return &Mistakes{errs}
}

// maxSpecBytes is how many bytes a spec may have: etcd takes requests of 1.5 MiB.
const maxSpecBytes = 3 << 19

func decodeSpec(spec []byte, into any) error {
	whole := bytes.TrimLeft(spec, " \t\r\n")
	at := len(spec) - len(whole)
	if len(whole) == 0 {
		return errorAt(0, "", `is empty; put a JSON object, such as {"url": …}`)
	}
	if len(spec) > maxSpecBytes {
		return errorAt(0, "", fmt.Sprintf("has more than %d bytes, the most that etcd takes", maxSpecBytes))
	}
	var unread *text.Error
	if _, err := text.UTF8(spec); errors.As(err, &unread) {
		return errorAt(unread.At, "", unread.Problem)
	}
	var syntax *json.SyntaxError
	var raw json.RawMessage
	if err := json.Unmarshal(spec, &raw); errors.As(err, &syntax) {
		at := max(0, int(syntax.Offset)-1)
		return errorAt(at, "", "is not JSON: "+explainSyntaxError(spec[:at], spec[at:], syntax))
	}
	return decodeValue(bytes.TrimRight(whole, " \t\r\n"), at, reflect.ValueOf(into).Elem(), "")
}

// explainSyntaxError says what is wrong with JSON that can't be read on from here. encoding/json takes bytes for characters.
func explainSyntaxError(read, rest []byte, err error) string {
	r, _ := utf8.DecodeRune(rest)
	switch {
	case (r == '}' || r == ']') && bytes.HasSuffix(bytes.TrimRight(read, " \t\r\n"), []byte(",")):
		return fmt.Sprintf("it has a comma before this %c; leave it out", r)
	case bytes.HasPrefix(rest, []byte("//")) || bytes.HasPrefix(rest, []byte("/*")):
		return "it has a comment; leave it out"
	case strings.ContainsRune("“”„‟‘’«»″", r):
		return fmt.Sprintf("it has the quote %c, as word processors set it; write \"", r)
	case r >= utf8.RuneSelf && strings.HasPrefix(err.Error(), "invalid character"):
		_, where, _ := strings.Cut(err.Error(), "' ")
		return fmt.Sprintf("invalid character %q %s", r, where)
	}
	return err.Error()
}

func errorAt(at int, path, problem string) error {
	return &SpecError{offset: at, Field: path, Problem: problem}
}

// decodeValue reads one JSON value that starts at byte `at` of the spec and is known to be well-formed.
func decodeValue(raw []byte, at int, v reflect.Value, path string) error {
	if string(raw) == "null" {
		return errorAt(at, path, "is null; leave it out, or give it "+describeType(v.Type()))
	}
	switch own := v.Addr().Interface().(type) {
	case json.Unmarshaler:
		return rebaseErrors(own.UnmarshalJSON(raw), at, path)
	case encoding.TextUnmarshaler:
		return decodeText(raw, at, own, v.Type(), path)
	}
	switch v.Kind() {
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		return decodeValue(raw, at, v.Elem(), path)
	case reflect.Struct:
		return decodeStruct(raw, at, v, path)
	case reflect.Map:
		return decodeMap(raw, at, v, path)
	case reflect.Slice:
		return decodeSlice(raw, at, v, path)
	default:
		if err := json.Unmarshal(raw, v.Addr().Interface()); err != nil {
			return typeMismatch(raw, at, v.Type(), path)
		}
		return nil
	}
}

// rebaseErrors moves the places of mistakes inside a value to where the value stands in the whole spec.
func rebaseErrors(err error, at int, path string) error {
	var moved []error
	for _, m := range flattenErrors(err) {
		moved = append(moved, &SpecError{offset: at + m.offset, Field: joinPath(path, m.Field), Problem: m.Problem, PassedBefore: m.PassedBefore})
	}
	return errors.Join(moved...)
}

func decodeText(raw []byte, at int, own encoding.TextUnmarshaler, t reflect.Type, path string) error {
	var s string
	if err := json.Unmarshal(raw, &s); err != nil {
		return typeMismatch(raw, at, t, path)
	}
	return rebaseErrors(own.UnmarshalText([]byte(s)), at, path)
}

func typeMismatch(raw []byte, at int, t reflect.Type, path string) error {
	return errorAt(at, path, fmt.Sprintf("is %s; give it %s", describeJSON(raw), describeType(t)+suggestValue(raw, t)))
}

func decodeStruct(raw []byte, at int, v reflect.Value, path string) error {
	if raw[0] != '{' {
		return typeMismatch(raw, at, v.Type(), path)
	}
	known := specFields(v.Type())
	return forEachMember(raw, at, path, func(key string, keyAt int, raw []byte, valueAt int) error {
		if key == "$schema" && path == "" {
			return nil
		}
		i := slices.IndexFunc(known, func(f specField) bool { return f.name == key })
		if i < 0 {
			return errorAt(keyAt, joinPath(path, key), describeUnknownField(key, known))
		}
		f, at := v.FieldByIndex(known[i].index), joinPath(path, key)
		err := decodeValue(raw, valueAt, f, at)
		if slices.ContainsFunc(flattenErrors(err), isFatal) {
			return err
		}
		return errors.Join(checkConstraints(f, known[i].tag, valueAt, at), err)
	})
}

func decodeMap(raw []byte, at int, v reflect.Value, path string) error {
	if raw[0] != '{' {
		return typeMismatch(raw, at, v.Type(), path)
	}
	v.Set(reflect.MakeMap(v.Type()))
	return forEachMember(raw, at, path, func(key string, _ int, raw []byte, at int) error {
		entry := reflect.New(v.Type().Elem()).Elem()
		err := decodeValue(raw, at, entry, joinPath(path, key))
		v.SetMapIndex(reflect.ValueOf(key), entry)
		return cmp.Or(err, checkConstraints(entry, "", at, joinPath(path, key)))
	})
}

func decodeSlice(raw []byte, at int, v reflect.Value, path string) error {
	if raw[0] != '[' {
		return typeMismatch(raw, at, v.Type(), path)
	}
	v.SetLen(0)
	return forEachElement(raw, at, path, func(path string, raw []byte, at int) error {
		v.Set(reflect.Append(v, reflect.Zero(v.Type().Elem())))
		return cmp.Or(decodeValue(raw, at, v.Index(v.Len()-1), path), checkConstraints(v.Index(v.Len()-1), "", at, path))
	})
}

// maxErrors is how many are told of the members of one object, of the elements of one list, and by checks: nobody
// reads more, and a node is not to be kept busy by a spec of a hundred thousand.
const maxErrors = 20

// tooManyErrors adds to a full list of mistakes that the object or list was not read to its end.
func tooManyErrors(errs []error, at int, path string) error {
	return errors.Join(append(errs, errorAt(at, path, "has so many mistakes that it was not read to its end"))...)
}

// forEachElement calls each for every element of a list.
func forEachElement(raw []byte, at int, path string, visit func(path string, raw []byte, at int) error) error {
	dec := json.NewDecoder(bytes.NewReader(raw))
	if _, err := dec.Token(); err != nil {
		return errorAt(at, path, err.Error())
	}
	var errs []error
	for i := 0; dec.More(); i++ {
		if len(errs) == maxErrors {
			return tooManyErrors(errs, at, path)
		}
		var item json.RawMessage
		if err := dec.Decode(&item); err != nil {
			return errorAt(at, path, err.Error())
		}
		if err := visit(path+"["+strconv.Itoa(i)+"]", item, at+int(dec.InputOffset())-len(item)); err != nil {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// forEachMember calls each for every member of an object, and refuses a name that comes twice.
func forEachMember(raw []byte, at int, path string, visit func(key string, keyAt int, value []byte, valueAt int) error) error {
	dec := json.NewDecoder(bytes.NewReader(raw))
	if _, err := dec.Token(); err != nil {
		return errorAt(at, path, err.Error())
	}
	seen := map[string]bool{}
	var errs []error
	for dec.More() {
		if len(errs) == maxErrors {
			return tooManyErrors(errs, at, path)
		}
		gap := raw[dec.InputOffset():]
		keyAt := at + int(dec.InputOffset()) + bytes.IndexByte(gap, '"')
		name, err := dec.Token()
		if err != nil {
			return errorAt(at, path, err.Error())
		}
		var member json.RawMessage
		if err := dec.Decode(&member); err != nil {
			return errorAt(at, path, err.Error())
		}
		key, _ := name.(string)
		if seen[key] {
			errs = append(errs, errorAt(keyAt, joinPath(path, key), "is given twice; keep one"))
		} else if err := visit(key, keyAt, member, at+int(dec.InputOffset())-len(member)); err != nil {
			errs = append(errs, err)
		}
		seen[key] = true
	}
	return errors.Join(errs...)
}

func joinPath(path, name string) string {
	if path == "" || name == "" || name[0] == '[' {
		return path + name
	}
	return path + "." + name
}

// specField is one field of a struct as a spec names it.
type specField struct {
	name  string
	index []int
	tag   reflect.StructTag
}

// fieldCache remembers what fields found out for a type: a node reads the same few types for each of its resources.
var fieldCache sync.Map // reflect.Type → []field

// specFields lists what a spec may name in a struct; embedded structs count as part of it.
func specFields(t reflect.Type) []specField {
	if known, ok := fieldCache.Load(t); ok {
		return known.([]specField)
	}
	var known []specField
	for _, f := range reflect.VisibleFields(t) {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		if !f.IsExported() || f.Anonymous || name == "" || name == "-" {
			continue
		}
		known = append(known, specField{name: name, index: f.Index, tag: f.Tag})
	}
	fieldCache.Store(t, known)
	return known
}

// checkConstraints checks a value against the tags of its field.
func checkConstraints(v reflect.Value, tag reflect.StructTag, at int, path string) error {
	if allowed := strings.Fields(tag.Get("oneof")); len(allowed) > 0 && !slices.Contains(allowed, v.String()) {
		return errorAt(at, path, fmt.Sprintf("is %q; it must be %s", v.String(), quoteAlternatives(allowed)))
	}
	if v.Type() == reflect.TypeFor[string]() && tag.Get("holes") == "" && hasPlaceholder(v.String()) {
		return toleratedAt(at, path, unfilledPlaceholder)
	}
	low, high := tag.Get("min"), tag.Get("max")
	if low != "" && v.Int() < parseBound(v.Type(), low) || high != "" && v.Int() > parseBound(v.Type(), high) {
		return errorAt(at, path, fmt.Sprintf("is out of range; it must be from %s to %s", low, high))
	}
	return nil
}

// parseBound reads a tag in the notation of the field that it stands at.
func parseBound(t reflect.Type, s string) int64 {
	v := reflect.New(t)
	var err error
	if own, ok := v.Interface().(encoding.TextUnmarshaler); ok {
		err = own.UnmarshalText([]byte(s))
	} else {
		var n int64
		n, err = strconv.ParseInt(s, 10, 64)
		v.Elem().SetInt(n)
	}
	if err != nil {
		panic(fmt.Sprintf("resources: bound %q of a %s field: %v", s, t, err)) // a mistake in our own source
	}
	return v.Elem().Int()
}

// describeUnknownField says that there is no such field, and which was meant, if that can be told.
func describeUnknownField(key string, known []specField) string {
	names := make([]string, len(known))
	for i, f := range known {
		names[i] = f.name
	}
	slices.Sort(names)
	if key == "kind" && slices.Contains(names, "paused") { // in the spec itself, not in a part of it
		return "is not a field of a spec; kind and id are the key of the resource, such as websocket/trades"
	}
	if near := nearest.Name(key, names); near != "" {
		return fmt.Sprintf("is not a known field; did you mean %q?", near)
	}
	alike := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !strings.Contains(name, key) })
	if len(key) > 2 && len(alike) > 0 { // timeout, where there are several
		return fmt.Sprintf("is not a known field; did you mean %s?", quoteAlternatives(alike))
	}
	return "is not a known field; known are " + strings.Join(names, ", ")
}

// describeJSON names the type of a JSON value as people call it.
func describeJSON(raw []byte) string {
	switch raw[0] {
	case '{':
		return "an object"
	case '[':
		return "a list"
	case '"':
		return "a string"
	case 't', 'f':
		return string(raw)
	}
	return "the number " + string(raw)
}

// describeType says what to write for a type.
func describeType(t reflect.Type) string {
	switch t {
	case reflect.TypeFor[cluster.Duration]():
		return `a duration as a string, such as "10s"`
	case reflect.TypeFor[Rate]():
		return `a rate as a string, such as "5/s"`
	case reflect.TypeFor[Size]():
		return `a size as a string, such as "1MiB"`
	case reflect.TypeFor[Secret]():
		return `a string, {"from_env": …} or {"from_file": …}`
	}
	if reflect.PointerTo(t).Implements(reflect.TypeFor[encoding.TextUnmarshaler]()) {
		return "a string"
	}
	switch t.Kind() {
	case reflect.Pointer:
		return describeType(t.Elem())
	case reflect.Struct, reflect.Map:
		return "an object"
	case reflect.Slice:
		return "a list"
	case reflect.Bool:
		return "true or false"
	case reflect.String:
		return "a string"
	case reflect.Float64:
		return "a number"
	}
	return "a whole number"
}

// suggestValue guesses what somebody meant who wrote a value of the wrong type, and returns how to write it; "" if there is
// no telling.
func suggestValue(raw []byte, t reflect.Type) string {
	percent, isPercent := strings.CutSuffix(strings.Trim(string(raw), `"`), "%")
	if n, err := strconv.ParseFloat(percent, 64); isPercent && err == nil && t.Kind() == reflect.Float64 {
		return fmt.Sprintf(": %v", n/100)
	}
	if _, err := strconv.Atoi(string(raw)); err == nil && describeType(t) == "a string" {
		return fmt.Sprintf(": %q", raw)
	}
	return ""
}

// quoteAlternatives lists words as a sentence does.
func quoteAlternatives(words []string) string {
	quoted := make([]string, len(words))
	for i, w := range words {
		quoted[i] = strconv.Quote(w)
	}
	if last := len(quoted) - 1; last > 0 {
		return strings.Join(quoted[:last], ", ") + " or " + quoted[last]
	}
	return quoted[0]
}

// Size is a number of bytes, written as a string such as "512B", "64KiB", "1MiB" or "2GiB".
type Size int64

var sizeUnits = []struct {
	name  string
	bytes int64
}{{"KiB", 1 << 10}, {"MiB", 1 << 20}, {"GiB", 1 << 30}, {"B", 1}}

// UnmarshalText reads a whole number with a unit.
func (s *Size) UnmarshalText(b []byte) error {
	for _, unit := range sizeUnits {
		digits, ok := strings.CutSuffix(string(b), unit.name)
		if !ok {
			continue
		}
		if n, err := strconv.ParseInt(digits, 10, 64); err == nil && n >= 0 && n <= 1<<62/unit.bytes {
			*s = Size(n * unit.bytes)
			return nil
		}
		break
	}
	return fmt.Errorf("read size %q: write a whole number with B, KiB, MiB or GiB, such as 1MiB", b)
}

// MarshalText writes the size with the greatest unit that divides it.
func (s Size) MarshalText() ([]byte, error) {
	for _, unit := range []int{2, 1, 0} {
		if u := sizeUnits[unit]; s != 0 && int64(s)%u.bytes == 0 {
			return fmt.Appendf(nil, "%d%s", int64(s)/u.bytes, u.name), nil
		}
	}
	return fmt.Appendf(nil, "%dB", int64(s)), nil
}

// Moment is a point in time, written as RFC 3339 does; the empty string is none.
type Moment time.Time

// UnmarshalText reads a moment.
func (m *Moment) UnmarshalText(b []byte) error {
	*m = Moment{}
	if len(b) == 0 {
		return nil
	}
	at, err := time.Parse(time.RFC3339, string(b))
	if err != nil {
		return fmt.Errorf("read time %q: write it as 2026-12-31T23:59:59Z", b)
	}
	*m = Moment(at)
	return nil
}

// Passed tells whether the moment lies before now; none never does.
func (m Moment) Passed(now time.Time) bool { return m != Moment{} && time.Time(m).Before(now) }

// Rate is how often something may happen, written as "5/s", "300/5m" or "1000/24h". The zero Rate, the empty string, is
// no limit.
type Rate struct {
	N   int
	Per time.Duration
}

// UnmarshalText reads a rate.
func (r *Rate) UnmarshalText(b []byte) error {
	*r = Rate{}
	if len(b) == 0 {
		return nil
	}
	count, per, _ := strings.Cut(string(b), "/")
	n, err := strconv.Atoi(count)
	if per != "" && (per[0] < '0' || per[0] > '9') {
		per = "1" + per
	}
	var span cluster.Duration
	if err != nil || n < 1 || n > 1e6 || span.UnmarshalText([]byte(per)) != nil || span <= 0 {
		return fmt.Errorf("read rate %q: write how many in what time, such as 5/s or 300/5m", b)
	}
	*r = Rate{N: n, Per: time.Duration(span)}
	return nil
}

// PerSecond returns the rate as a number; that of no limit is 0.
func (r Rate) PerSecond() float64 {
	if r.N == 0 {
		return 0
	}
	return float64(r.N) / r.Per.Seconds()
}
