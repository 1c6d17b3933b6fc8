package stability

import (
	"cmp"
	"encoding"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/cli/doctor"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// jsonFields returns the fields of the stable JSON documents. A healthy cluster omits many fields, so they are
// read from the Go types. The real output shows that the programs use those types.
func (s *site) jsonFields(t *testing.T) (names []string) {
	for _, document := range []struct {
		source string // a command of tnode, or a path
		goType reflect.Type
	}{
		{"status --json", reflect.TypeFor[client.Status]()},
		{"safe arbitrator --json", reflect.TypeFor[client.Verdict]()},
		{"doctor --json", reflect.TypeFor[[]doctor.Finding]()},
		{"placement show", reflect.TypeFor[meta.Placement]()},
		{"/api/v1/replication_mode/status", reflect.TypeFor[client.ReplicationMode]()},
	} {
		w := &jsonWalker{types: map[string]string{}}
		w.addType("", document.goType)
		w.checkValue(t, document.source, "", s.readDocument(t, document.source))

		isExcluded := exclusions(t)
		for path, kind := range w.types {
			if path != "" && !isBelow(path, isExcluded) {
				names = append(names, document.source+" "+path+" "+kind)
			}
		}
	}
	return names
}

// readDocument returns the decoded output of a source. On a busy machine, an attempt may time out.
func (s *site) readDocument(t *testing.T, source string) (document any) {
	programs.AwaitSeen(t, pagePath+" promises JSON from "+source, func() (bool, string) {
		if !strings.HasPrefix(source, "/") {
			output := s.tnode(t, source)
			return json.NewDecoder(strings.NewReader(output)).Decode(&document) == nil, output
		}

		body, err := s.client.Get(t.Context(), source)
		if err != nil {
			return false, err.Error()
		}
		defer body.Close()
		err = json.NewDecoder(body).Decode(&document)
		return err == nil, fmt.Sprint(err)
	})
	return document
}

// isBelow reports whether matches accepts the field at path or one that contains it. It passes them without the first dot.
func isBelow(path string, matches func(string) bool) bool {
	for i, c := range path + "." {
		if i > 0 && strings.ContainsRune(".[", c) && matches(path[1:i]) {
			return true
		}
	}
	return false
}

// anyJSON is the type of a value whose fields its Go type does not declare.
const anyJSON = "any"

// A jsonWalker holds the JSON type of each path in a document. Paths are written as for jq: .machines[].name.
type jsonWalker struct{ types map[string]string }

// addType adds the paths that encoding/json writes for a value of goType at path.
func (w *jsonWalker) addType(path string, goType reflect.Type) {
	switch kind := goType.Kind(); {
	case goType.Implements(reflect.TypeFor[encoding.TextMarshaler]()), kind == reflect.String:
		w.types[path] = "string"
	case goType == reflect.TypeFor[json.RawMessage](), kind == reflect.Map:
		w.types[path] = anyJSON
	case kind == reflect.Pointer:
		w.addType(path, goType.Elem())
	case kind == reflect.Bool:
		w.types[path] = "boolean"
	case kind == reflect.Slice:
		w.types[path] = "array"
		w.addType(path+"[]", goType.Elem())
	case kind == reflect.Struct:
		w.types[path] = "object"
		for field := range goType.Fields() {
			name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			if field.Anonymous && name == "" {
				w.addType(path, field.Type)
			} else if field.IsExported() && name != "-" {
				w.addType(path+"."+cmp.Or(name, field.Name), field.Type)
			}
		}
	default:
		w.types[path] = "number"
	}
}

// checkValue reports the parts of a decoded value that have another path or type than the Go type declares.
func (w *jsonWalker) checkValue(t *testing.T, source, path string, value any) {
	if value == nil || w.types[path] == anyJSON {
		return
	}
	if got := jsonType(value); got != w.types[path] {
		t.Errorf("%s has the %s %s, which differs from the type that %s promises", source, got, path, pagePath)
	}

	switch value := value.(type) {
	case []any:
		for _, element := range value {
			w.checkValue(t, source, path+"[]", element)
		}
	case map[string]any:
		for name, field := range value {
			w.checkValue(t, source, path+"."+name, field)
		}
	}
}

// jsonType names the type of a decoded value.
func jsonType(value any) string {
	switch value.(type) {
	case string:
		return "string"
	case float64:
		return "number"
	case bool:
		return "boolean"
	case []any:
		return "array"
	case map[string]any:
		return "object"
	}
	return "null"
}
