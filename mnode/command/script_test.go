package command

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
	"github.com/tarbitrator/tarbitrator/test/support/literal"
)

// TestScripts runs the scripts in testdata/scripts. Each starts with dnode 1 (@a at a:1) and an
// arbitrator (@w at w:1). A line has a command in the notation of package literal, an arrow, and its outcome:
//
//	DropDnode Dnode:9 → refused: Dnode does not exist: 9
//	DropDnode Dnode:2 → =2 Dnodes[2].Dropping:true
//
// That is the start of the error, or else Result.Number and the changes to the View. A prefix such
// as "100:" sets the index of the entry. The lines without an arrow must succeed; see script.prepare.
func TestScripts(t *testing.T) {
	files, err := os.ReadDir("testdata/scripts")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		t.Run(file.Name(), func(t *testing.T) {
			text, err := os.ReadFile("testdata/scripts/" + file.Name())
			if err != nil {
				t.Fatal(err)
			}
			s := newScript(t)
			lines := strings.Split(string(text), "\n")
			for i, line := range lines {
				if line == "" || line[0] == '#' {
					continue
				}
				input, _, hasArrow := strings.Cut(line, " →")
				if !hasArrow {
					s.prepare(input)
					continue
				}
				before := s.v
				lines[i] = input + " → " + outcome(s.apply(s.parse(input)), before, s.v)
			}
			golden.Check(t, "scripts/"+file.Name(), []byte(strings.Join(lines, "\n")))
		})
	}
}

type script struct {
	t *testing.T
	v *meta.View
}

func newScript(t *testing.T) *script {
	s := &script{t: t, v: &meta.View{}}
	s.must(BootstrapCluster{Cluster: 7, EndPoint: "a:1", UUID: id.UUID{'a'}, Arbitrator: "w:1", Witness: id.UUID{'w'}, RootHash: testHash, Level: level.Newest})
	return s
}

// prepare runs commands that are separated by semicolons. There are two abbreviations:
//
//	hosts b c            admits @b at b:1 and @c at c:1
//	database d 12 13     creates and forms a database with one vgroup on dnodes 1 and 2, and one on 1 and 3
func (s *script) prepare(line string) {
	for input := range strings.SplitSeq(line, "; ") {
		switch words := strings.Fields(input); words[0] {
		case "hosts":
			for _, name := range words[1:] {
				s.must(CreateDnode{EndPoint: name + ":1"})
				s.must(AdmitDnode{EndPoint: name + ":1", UUID: id.UUID{name[0]}, Vouched: true})
			}
		case "database":
			c := CreateDatabase{Name: words[1], Options: meta.DefaultOptions()}
			c.Options.Vgroups, c.Options.Replica = len(words[2:]), len(words[2])
			for _, digits := range words[2:] {
				var hosts []id.Host
				for _, digit := range digits {
					hosts = append(hosts, id.Host(digit-'0'))
				}
				c.Hosts = append(c.Hosts, hosts)
			}
			s.must(c)
			for _, g := range s.v.Vgroups(c.Name) {
				s.must(FormGroup{Group: g.ID, Epoch: g.Epoch})
			}
		default:
			s.must(s.parse(input))
		}
	}
}

// parse returns the command of a line. Options and Hash have valid defaults.
func (s *script) parse(input string) Command {
	name, fields, _ := strings.Cut(input, " ")
	if index, err := strconv.Atoi(strings.TrimSuffix(name, ":")); err == nil {
		s.v.Index = id.Index(index - 1)
		return s.parse(fields)
	}
	for _, zero := range kinds {
		if reflect.TypeOf(zero).Name() != name {
			continue
		}
		c := reflect.New(reflect.TypeOf(zero))
		switch c := c.Interface().(type) {
		case *CreateDatabase:
			c.Options = meta.DefaultOptions()
			c.Options.Vgroups = 1
		case *CreateUser:
			c.Hash = testHash
		}
		if err := literal.Parse(fields, c.Interface()); err != nil {
			s.t.Fatal(err)
		}
		return c.Elem().Interface().(Command)
	}
	s.t.Fatalf("unknown command %q", name)
	return nil
}

// apply applies c to a clone, as the mnode does, and checks the invariants of the package.
func (s *script) apply(c Command) meta.Result {
	s.t.Helper()
	before := s.v
	published := flatten(before)
	s.v = before.Clone()
	result := Envelope{At: t0, Command: c}.Apply(s.v, before.Index+1, 1)
	expect.Equal(s.t, changes(published, flatten(before)), nil, "the previous View has changed", c)
	expect.Equal(s.t, s.v.Check(), nil, c)
	if result.Err != nil {
		expect.Equal(s.t, changes(published, flatten(s.v)), nil, "a rejected command has had an effect", c)
	}
	return result
}

func (s *script) must(c Command) {
	s.t.Helper()
	if r := s.apply(c); r.Err != nil {
		s.t.Fatalf("%T%+v: %v", c, c, r.Err)
	}
}

func outcome(r meta.Result, before, after *meta.View) string {
	if r.Err != nil {
		words := strings.Fields(strings.TrimPrefix(r.Err.Text, "Invalid parameters: "))
		return "refused: " + strings.Join(words[:min(len(words), 10)], " ")
	}
	parts := changes(flatten(before), flatten(after))
	if r.Number != 0 {
		parts = slices.Insert(parts, 0, fmt.Sprint("=", r.Number))
	}
	return cmp.Or(strings.Join(parts, " "), "no change")
}

// unlisted are the fields that the scripts do not show, because they are long or follow from others.
var unlisted = []string{
	"Index", "Created", "Since", "At", "Changed", "Hash", "Founders", "Epoch", "DropIndex", "NextGroup", "NextDnode", "NextReplica", "LastDefinition",
	"HLCTime", "Wide", "ExactNames", "KeepMinutes", "DurationMinutes", "Precision", "Strict", "Password", "Code", "DroppedNames",
}

// flatten returns the text of each part of v by its path. An element of a list has its own text, and so do its fields.
func flatten(v *meta.View) map[string]string {
	parts := map[string]string{}
	var walk func(path string, v reflect.Value)
	walk = func(path string, v reflect.Value) {
		switch {
		case v.IsZero() || v.Kind() == reflect.Slice && v.Len() == 0:
		case v.Kind() == reflect.Struct && v.Type() != reflect.TypeOf(t0):
			for field, value := range v.Fields() {
				if !slices.Contains(unlisted, field.Name) {
					walk(strings.TrimPrefix(path+"."+field.Name, "."), value)
				}
			}
		case v.Kind() == reflect.Slice && keyOf(v.Index(0)) != "":
			for _, element := range v.Seq2() {
				name := path + "[" + keyOf(element) + "]"
				parts[name] = literal.Format(element.Interface(), unlisted...)
				walk(name, element)
			}
		default:
			parts[path] = literal.Format(v.Interface(), unlisted...)
		}
	}
	walk("", reflect.ValueOf(*v))
	return parts
}

// keyOf returns the name of an element of a list, or "" if the list is shown as a whole.
func keyOf(element reflect.Value) string {
	switch x := element.Interface().(type) {
	case meta.Dnode, meta.Group, meta.Job:
		return fmt.Sprint(element.FieldByName("ID"))
	case meta.Database, meta.User, meta.Pipe, meta.Rollup:
		return element.FieldByName("Name").String()
	case meta.Definition, meta.RefusedDefinition:
		return fmt.Sprint(element.FieldByName("Number"))
	case meta.Member:
		return fmt.Sprint(x.Replica)
	case meta.TrashedDatabase:
		return fmt.Sprint(x.Name, "@", x.Dropped)
	}
	return ""
}

// changes lists the elements that were added (+) or removed (-), and the other fields that differ.
func changes(before, after map[string]string) (list []string) {
	all := maps.Clone(before)
	maps.Copy(all, after)
	covered := "?" // the element that was last listed as a whole
	for _, path := range slices.Sorted(maps.Keys(all)) {
		was, is := before[path], after[path]
		switch isElement := strings.HasSuffix(path, "]"); {
		case was == is, strings.HasPrefix(path, covered):
		case is == "":
			list, covered = append(list, "-"+path), path+"."
		case isElement && was == "":
			list, covered = append(list, "+"+path+is), path+"."
		case !isElement:
			list = append(list, path+":"+is)
		}
	}
	return list
}
