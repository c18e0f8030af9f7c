// Package specs decodes and validates the specs of the built-in kinds, and resolves their references to secrets.
package specs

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
	"unicode/utf8"

	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/internal/base/text"
)

// Decode strictly decodes a spec into the struct that into points to. It rejects unknown and duplicate fields, null,
// values of the wrong type, a ${…} in a field without placeholders, and anything after the object. "$schema" is allowed
// at the top level. Omitted fields keep their values, so set defaults before the call. A struct behind a pointer has
// only the defaults that its UnmarshalJSON sets.
//
// Struct tags constrain values:
//   - min and max bound a number, Duration or Size, in the notation of the field.
//   - oneof lists the allowed strings, separated by spaces.
//   - holes:"filled" allows ${…} in a string. One of the checks must validate the placeholders.
//
// An UnmarshalJSON method may call Decode itself; the positions in its error are translated to the whole spec. Such a
// method leaves the checks to its caller.
//
// The checks validate what tags cannot, using Invalid, InvalidIf and errors.Join. They run only if every field was
// decoded, because they would otherwise report default values that the user did not write.
//
// The error is an *Errors, in text order. It has either all decoding errors or all errors of the checks, up to 20 for
// each object or list and 20 for the checks. If its IsTolerated method returns true, into is completely decoded.
func Decode(spec []byte, into any, checks ...func() error) error {
	if bytes.HasPrefix(spec, []byte(schemaProbe)) {
		return &probeResult{reflect.ValueOf(into).Elem()}
	}
	if clean, err := text.UTF8(spec); err == nil {
		spec = clean
	}
	errs := flattenErrors(decodeSpec(spec, into))
	if !slices.ContainsFunc(errs, isFatal) {
		var found []*Error
		for _, check := range checks {
			found = append(found, flattenErrors(check())...)
		}
		found = found[:min(len(found), MaxErrors)] // setOffset reads the whole spec for each
		for _, m := range found {
			m.setOffset(spec)
		}
		errs = mergeErrors(found, errs)
		errs = errs[:min(len(errs), MaxErrors)]
	}
	if len(errs) == 0 {
		return nil
	}
	slices.SortStableFunc(errs, func(a, b *Error) int { return cmp.Compare(a.offset, b.offset) })
	for _, m := range errs {
		m.setLineAndColumn(spec)
	}
	return &Errors{errs}
}

// maxSpecBytes is the most that etcd accepts by default, and so the size limit of a stored spec. drm writes a little less.
const maxSpecBytes = 3 << 19

// decodeSpec checks the size, encoding and JSON syntax of spec, and then decodes it into the struct at into.
func decodeSpec(spec []byte, into any) error {
	whole := bytes.TrimLeft(spec, " \t\r\n")
	at := len(spec) - len(whole)
	if len(whole) == 0 {
		return errorAt(0, "", `is empty; expected a JSON object, such as {"url": …}`)
	}
	if len(spec) > maxSpecBytes {
		return errorAt(0, "", fmt.Sprintf("has more than %d bytes, the most that etcd accepts", maxSpecBytes))
	}
	var unread *text.Error
	if _, err := text.UTF8(spec); errors.As(err, &unread) {
		return errorAt(unread.At, "", unread.Problem)
	}
	if !scan.Valid(spec) {
		syntax := &json.SyntaxError{}
		errors.As(json.Unmarshal(spec, new(json.RawMessage)), &syntax)
		at := max(0, int(syntax.Offset)-1)
		for at > 0 && !utf8.RuneStart(spec[at]) { // the offset is that of a character's end
			at--
		}
		return errorAt(at, "", "is not JSON: "+explainSyntaxError(spec[:at], spec[at:], syntax))
	}
	return decodeValue(bytes.TrimRight(whole, " \t\r\n"), at, reflect.ValueOf(into).Elem(), "")
}

// decodeValue decodes raw into v. raw is well-formed JSON that starts at byte offset at of the spec.
func decodeValue(raw []byte, at int, v reflect.Value, path string) error {
	if string(raw) == "null" {
		return errorAt(at, path, "is null; remove it, or set it to "+describeType(v.Type()))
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
	case reflect.String:
		if raw[0] == '"' && v.Type() != reflect.TypeFor[json.Number]() {
			v.SetString(string(scan.Unquote(raw)))
			return nil
		}
	}
	if err := json.Unmarshal(raw, v.Addr().Interface()); err != nil {
		return typeMismatch(raw, at, v.Type(), path)
	}
	return nil
}

// decodeText decodes raw, which must be a JSON string, with the UnmarshalText method of own.
func decodeText(raw []byte, at int, own encoding.TextUnmarshaler, t reflect.Type, path string) error {
	if raw[0] != '"' {
		return typeMismatch(raw, at, t, path)
	}
	return rebaseErrors(own.UnmarshalText(scan.Unquote(raw)), at, path)
}

// typeMismatch returns the error for a JSON value that cannot be decoded into type t.
func typeMismatch(raw []byte, at int, t reflect.Type, path string) error {
	return errorAt(at, path, fmt.Sprintf("is %s; expected %s", describeJSON(raw), describeType(t)+suggestValue(raw, t)))
}

// decodeStruct decodes a JSON object into the struct v and checks each field against its tags.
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

// decodeMap replaces the map v with the members of a JSON object.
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

// decodeSlice replaces the elements of the slice v with those of a JSON array.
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

// MaxErrors limits the errors reported for one object, for one list, and by the checks. More would not be read, and a
// spec with a hundred thousand errors must not keep a node busy.
const MaxErrors = 20

// tooManyErrors joins errs with a final error which states that the rest of the object or list was not checked.
func tooManyErrors(errs []error, at int, path string) error {
	return errors.Join(append(errs, errorAt(at, path, "has too many errors; the rest of it was not checked"))...)
}

// forEachElement calls visit for each element of a JSON array and joins the errors. It stops at maxErrors.
func forEachElement(raw []byte, at int, path string, visit func(path string, raw []byte, at int) error) error {
	var errs []error
	i := 0
	for element := range scan.Parts(raw, 0) {
		if len(errs) == MaxErrors {
			return tooManyErrors(errs, at, path)
		}
		if err := visit(path+"["+strconv.Itoa(i)+"]", raw[element.From:element.To:element.To], at+element.From); err != nil {
			errs = append(errs, err)
		}
		i++
	}
	return errors.Join(errs...)
}

// forEachMember calls visit for each member of a JSON object and joins the errors. A duplicate name is an error. It
// stops at maxErrors.
func forEachMember(raw []byte, at int, path string, visit func(key string, keyAt int, value []byte, valueAt int) error) error {
	seen := map[string]bool{}
	var errs []error
	for member := range scan.Parts(raw, 0) {
		if len(errs) == MaxErrors {
			return tooManyErrors(errs, at, path)
		}
		key := string(member.Name)
		if seen[key] {
			errs = append(errs, errorAt(at+member.At, joinPath(path, key), "is given twice; keep one"))
		} else if err := visit(key, at+member.At, raw[member.From:member.To:member.To], at+member.From); err != nil {
			errs = append(errs, err)
		}
		seen[key] = true
	}
	return errors.Join(errs...)
}

// joinPath appends a field name or an [index] to a field path.
func joinPath(path, name string) string {
	if path == "" || name == "" || name[0] == '[' {
		return path + name
	}
	return path + "." + name
}

// specField describes a struct field that a spec can set.
type specField struct {
	name  string
	index []int
	tag   reflect.StructTag
}

// fieldCache caches the results of specFields, since a node decodes the same few types for all its resources.
var fieldCache sync.Map // reflect.Type → []field

// specFields returns the fields of the struct type t that a spec can set, including those of embedded structs.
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

// checkConstraints validates v against its field's oneof, holes, min and max tags.
func checkConstraints(v reflect.Value, tag reflect.StructTag, at int, path string) error {
	if allowed := strings.Fields(tag.Get("oneof")); len(allowed) > 0 && !slices.Contains(allowed, v.String()) {
		return errorAt(at, path, fmt.Sprintf("is %q; it must be %s", v.String(), QuoteAlternatives(allowed)))
	}
	if v.Type() == reflect.TypeFor[string]() && tag.Get("holes") == "" && HasPlaceholder(v.String()) {
		return toleratedAt(at, path, unfilledPlaceholder)
	}
	low, high := tag.Get("min"), tag.Get("max")
	if low != "" && v.Int() < parseBound(v.Type(), low) || high != "" && v.Int() > parseBound(v.Type(), high) {
		return errorAt(at, path, fmt.Sprintf("is out of range; it must be from %s to %s", low, high))
	}
	return nil
}

// parseBound parses the min or max tag s in the notation of type t. It panics if s is malformed.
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
		panic(fmt.Sprintf("resources: bound %q of a %s field: %v", s, t, err)) // a programming error
	}
	return v.Elem().Int()
}
